defmodule Brama.Subscription do
  @moduledoc false
  # One subscription. It runs the subscriber's filter, which so cannot delay or fail a call.
  use GenServer, restart: :temporary

  alias Brama.Name

  @aliases %{
    registration: :connection_registered,
    circuit_half_opened: :expiry,
    connection_removed: :cleanup
  }

  @spec start_link({pid(), map()}) :: GenServer.on_start()
  def start_link(args), do: GenServer.start_link(__MODULE__, args)

  @doc "Delivers the events so far, and stops."
  @spec stop(pid()) :: :ok
  def stop(pid) do
    if Registry.keys(Brama.Subscribers, pid) == [], do: :ok, else: GenServer.stop(pid)
  catch
    :exit, _ -> :ok
  end

  @doc "Outcomes are frequent, so only subscriptions that want them get a message."
  @spec topic(atom()) :: atom()
  def topic(type), do: if(type in [:success, :failure], do: type, else: :other)

  @impl true
  def init({owner, opts}) do
    Process.monitor(owner)
    {:ok, _} = Registry.register(Brama.Subscribers, owner, opts)
    topics = MapSet.new(List.wrap(opts[:events] || [:success, :failure, :other]), &topic/1)
    Enum.each(topics, &Registry.register(Brama.Subscribers, &1, nil))
    {:ok, {owner, opts}}
  end

  @impl true
  def handle_info({:DOWN, _, :process, owner, _}, {owner, _} = state), do: {:stop, :normal, state}

  def handle_info({origin, %{event: _} = event}, {owner, opts} = state) do
    event = %{event | event: name(event, opts[:events])}
    named = Enum.filter([:connection, :scope], &opts[&1])

    if event.event && (origin == :own or named != []) &&
         Enum.all?(named, &(Name.part(opts[&1]) == Name.part(event[&1]))) &&
         passes?(opts[:filter], event),
       do: send(owner, {:brama_event, event})

    {:noreply, state}
  end

  def handle_info(_message, state), do: {:noreply, state}

  # An event has the name by which the subscriber has asked for it.
  defp name(event, nil), do: event.event

  defp name(%{event: type, data: data}, wanted) do
    change = if data[:previous_state] != data[:new_state], do: :state_change
    Enum.find([type, @aliases[type], change], &(&1 in List.wrap(wanted)))
  end

  defp passes?(nil, _event), do: true

  defp passes?(filter, event) do
    filter.(event)
  catch
    kind, cause ->
      Brama.Log.warning(
        "a subscription's filter failed: " <> Exception.format_banner(kind, cause)
      )

      false
  end
end
