defmodule Brama.Base.Telemetry do
  @moduledoc false
  # Calls `:telemetry`, if the application has it, and the tracer that `trace/2` has set.
  #
  # Handlers are the program's code, and can block or call `Brama`. So they run in the caller that
  # an event is about, or else in this process, for which nothing waits.
  use GenServer

  alias Brama.Base.Mailbox

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Telemetry

  @typedoc "The arguments of `:telemetry.execute/3`."
  @type event :: {[atom()], map(), map()}

  # Telemetry is no dependency, so nothing else orders its start before the first event.
  @spec find() :: :ok
  def find do
    _ = Application.ensure_all_started(:telemetry)
    telemetry = if Code.ensure_loaded?(:telemetry), do: :telemetry
    {_, tracer} = :persistent_term.get(__MODULE__, {nil, nil})
    :persistent_term.put(__MODULE__, {telemetry, tracer})
  end

  @doc "From now on, `record` also gets each event, together with its span."
  @spec trace((-> term()), (event(), term() -> term())) :: :ok
  def trace(current_span, record) do
    {telemetry, _} = :persistent_term.get(__MODULE__, {nil, nil})
    :persistent_term.put(__MODULE__, {telemetry, {current_span, record}})
  end

  @doc "The current span of this process, or `nil` without a tracer."
  @spec span() :: term()
  def span,
    do: with({current_span, _} <- elem(:persistent_term.get(__MODULE__), 1), do: current_span.())

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: @name)

  @spec connectivity(boolean()) :: event()
  def connectivity(online),
    do:
      {[:brama, :cluster, :connectivity], %{system_time: System.system_time()}, %{online: online}}

  @doc "Runs the handlers in the calling process. By default, the events are of its current span."
  @spec execute([event()], term()) :: :ok
  def execute(events, span \\ nil) do
    {telemetry, tracer} = :persistent_term.get(__MODULE__)
    with {_, record} <- tracer, do: Enum.each(events, &record.(&1, span || span()))

    emit = fn {name, measurements, metadata} ->
      telemetry.execute(name, measurements, metadata)
    end

    if telemetry, do: :lists.foreach(emit, events), else: :ok
  end

  @doc "Whether an event can have a handler."
  @spec on?() :: boolean()
  def on?, do: not match?({nil, nil}, :persistent_term.get(__MODULE__))

  @doc "Runs the handlers later, in the order of the events."
  @spec defer([event()]) :: :ok
  def defer(events) do
    if events != [] and on?(),
      do: Mailbox.push(:persistent_term.get(@name), {__MODULE__, events}, "a telemetry handler")

    :ok
  end

  @impl true
  def init(nil) do
    mailbox = Mailbox.new()
    :persistent_term.put(@name, mailbox)
    {:ok, mailbox}
  end

  @impl true
  def handle_info({__MODULE__, events}, mailbox) do
    Mailbox.done(mailbox)
    execute(events)
    {:noreply, mailbox}
  end

  # A handler can leave messages behind.
  def handle_info(_message, mailbox), do: {:noreply, mailbox}
end
