defmodule Brama.API.Subscription do
  @moduledoc false
  # One subscription. Its process runs the filter, so a filter cannot delay or fail a call.
  #
  # The registry has it under the circuits and the kinds of events that it wants, so an event costs
  # nothing for the subscribers of others. Without a filter, events go straight to the subscriber.
  use GenServer, restart: :temporary

  alias Brama.Admission.Events
  alias Brama.Base.{Mailbox, Name}

  @last_events_timeout 100

  @spec start_link({pid(), map()}) :: GenServer.on_start()
  def start_link(args), do: GenServer.start_link(__MODULE__, args)

  # The partition of a registry that was killed keeps its name for a moment.
  @spec start_registry(non_neg_integer()) :: Supervisor.on_start()
  def start_registry(retries) do
    with {:error, _} when retries > 0 <-
           Registry.start_link(keys: :duplicate, name: Brama.Subscribers) do
      Process.sleep(5)
      start_registry(retries - 1)
    end
  end

  @doc "Stops the subscription. Its filter has a short time for the events so far."
  @spec stop(pid()) :: :ok
  def stop(pid) do
    if Registry.keys(Brama.Subscribers, pid) == [],
      do: :ok,
      else: GenServer.stop(pid, :normal, @last_events_timeout)
  catch
    :exit, _ ->
      _ = DynamicSupervisor.terminate_child(Brama.Subscriptions, pid)
      :ok
  end

  @impl true
  def init({owner, opts}) do
    Process.monitor(owner)
    {:ok, _} = Registry.register(Brama.Subscribers, owner, opts)
    mailbox = opts[:filter] && Mailbox.new()
    topics = MapSet.new(List.wrap(opts[:events] || [:success, :failure, :other]), &Events.topic/1)

    for topic <- topics do
      Events.expect_subscribers(topic)
      key = {topic, Name.part(opts[:connection]), Name.part(opts[:scope])}
      Registry.register(Brama.Subscribers, key, {owner, opts[:events], mailbox})
    end

    {:ok, %{owner: owner, filter: opts[:filter], mailbox: mailbox}}
  end

  @impl true
  def handle_info({:DOWN, _, :process, owner, _}, %{owner: owner} = state),
    do: {:stop, :normal, state}

  def handle_info({:event, event}, state) do
    Mailbox.done(state.mailbox)
    if passes?(state.filter, event), do: send(state.owner, {:brama_event, event})
    {:noreply, state}
  end

  def handle_info(_message, state), do: {:noreply, state}

  # The registry would notice the exit only after `stop/1` has returned.
  @impl true
  def terminate(_reason, _state) do
    for key <- Registry.keys(Brama.Subscribers, self()),
        do: Registry.unregister(Brama.Subscribers, key)
  end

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
