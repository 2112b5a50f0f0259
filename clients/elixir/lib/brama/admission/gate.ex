defmodule Brama.Admission.Gate do
  @moduledoc false
  # What a circuit's process publishes in ETS: its decision, and counters for outcomes that can
  # wait. So most calls send no message to that process. See "Gates and views" in
  # docs/internals/protocol.md.
  #
  # Each epoch (see `Brama.Admission.State.epoch/1`) has its own counter `successes`. When the epoch
  # ends, the process makes that counter negative, so a late caller sees that it has counted
  # nothing.
  #
  # Callers ask the process unless `admit` is `:all` or `:none`, and also in these cases:
  #   - `tracks?/2`, `probing` or `throttled` is true.
  #   - `pause` is not the last pause of the VM.
  #   - They would reject a call at `counts_at` or later, which the shadow breaker must count.
  #
  # A process keeps the last gate that it has read until any gate changes. Other calls copy the gate
  # from ETS, so `status` has the term of an error only while all calls are rejected. While all
  # calls are admitted, `status` is the data for the event of a success.

  alias Brama.Status
  alias Brama.Admission.{Decide, Readiness, WorkQueue}
  alias Brama.Base.{Clock, Name}

  defstruct [:pid, :admit, :epoch, :status, :retry_at, :slow_ms, :every_ms, :successes, :shared] ++
              [:pause, :slot, :cause, :counts_at, :down, :readiness] ++
              [probing: false, throttled: false, follows: nil, options: %{}, status_rules: %{}]

  @type t :: %__MODULE__{}

  # So far below 0 that late additions never make a retired counter positive.
  @retired -(2 ** 62)
  # The indexes in `shared`: the rejected and the ignored calls, the time of the last success, the
  # count of successes that wakes the process, whether a report waits, since when the circuit is
  # idle, whether the log knows of rejections, and whether the VM has forgotten the circuit.
  @rejected 1
  @ignored 2
  @last_success 3
  @wake_at 4
  @waiting 5
  @idle_since 6
  @rejecting 7
  @forgotten 8
  # The value at `@rejecting` is 0 at first. The first rejected call tells the circuit's process,
  # which tells the log.
  @told_circuit 1
  @told_log 2
  # The value at `@idle_since` for a circuit that must not be removed: a time that never comes.
  @never 2 ** 62

  @spec new() :: t()
  def new,
    do: %__MODULE__{pid: self(), successes: :atomics.new(1, []), shared: :atomics.new(8, [])}

  @spec create_table() :: :ets.table()
  def create_table do
    # The version outlasts the application, as do the gates that processes keep.
    if !:persistent_term.get(__MODULE__, nil),
      do: :persistent_term.put(__MODULE__, :atomics.new(1, []))

    :ets.new(__MODULE__, [:named_table, :public, read_concurrency: true])
  end

  @doc "Makes all processes read their gates again."
  @spec outdate() :: :ok
  def outdate, do: :atomics.add(:persistent_term.get(__MODULE__), 1, 1)

  @doc "Like `lookup/1`, but it keeps the gate in the calling process."
  @spec fetch(Name.t()) :: t() | nil
  def fetch(name) do
    version = :atomics.get(:persistent_term.get(__MODULE__), 1)

    case Process.get(__MODULE__) do
      {^version, ^name, gate} -> gate
      _ -> tap(lookup(name), &Process.put(__MODULE__, {version, name, &1}))
    end
  end

  @spec lookup(Name.t()) :: t() | nil
  def lookup(name), do: :ets.lookup_element(__MODULE__, name, 2, nil)

  @spec delete(Name.t()) :: :ok
  def delete(name) do
    for {_, gate} <- :ets.take(__MODULE__, name), do: WorkQueue.delete(name, gate.pid)
    outdate()
  end

  @spec circuits() :: [{Name.t(), pid()}]
  def circuits, do: :ets.select(__MODULE__, [{{:"$1", %{pid: :"$2"}}, [], [{{:"$1", :"$2"}}]}])

  @doc """
  For the cleanup: each circuit, since when it is idle, and whether it has calls to collect or to
  report. The time is `nil` if the circuit must not be removed.
  """
  @spec activity() :: [{pid(), integer() | nil, boolean()}]
  def activity do
    # Select only these three fields, so that the rest of each gate is not copied.
    gate = %{pid: :"$1", successes: :"$2", shared: :"$3"}

    for {pid, successes, shared} <-
          :ets.select(__MODULE__, [{{:_, gate}, [], [{{:"$1", :"$2", :"$3"}}]}]) do
      waiting? = Enum.any?([@waiting, @rejected, @ignored], &(:atomics.get(shared, &1) != 0))
      since = with @never <- :atomics.get(shared, @idle_since), do: nil
      {pid, since, waiting? or :atomics.get(successes, 1) != 0}
    end
  end

  @doc "Informs the cleanup. `idle_since` is `nil` if the circuit must not be removed."
  @spec put_activity(t(), boolean(), integer() | nil) :: :ok
  def put_activity(gate, waiting?, idle_since) do
    if waiting?, do: WorkQueue.add(gate.pid)
    :atomics.put(gate.shared, @waiting, if(waiting?, do: 1, else: 0))
    :atomics.put(gate.shared, @idle_since, idle_since || @never)
  end

  @doc "Ends the counting for a circuit that stops, unless a success has come meanwhile."
  @spec forget(t()) :: boolean()
  def forget(gate) do
    :atomics.compare_exchange(gate.successes, 1, 0, @retired) == :ok and
      :atomics.put(gate.shared, @forgotten, 1) == :ok
  end

  @spec forgotten?(t()) :: boolean()
  def forgotten?(gate), do: :atomics.get(gate.shared, @forgotten) == 1

  @spec size() :: non_neg_integer()
  def size, do: :ets.info(__MODULE__, :size)

  @spec publish(t(), Name.t()) :: :ok
  def publish(gate, name) do
    :ets.insert(__MODULE__, {name, gate})
    outdate()
  end

  @doc "Whether the circuit's process must monitor a call that is no probe."
  @spec tracks?(t(), Decide.via()) :: boolean()
  # A caller of `Brama.acquire/2` can exit before it reports the end.
  def tracks?(gate, via), do: via == :acquire or (via == :call and gate.slow_ms != nil)

  @doc "Counts a success and returns its time. If this gate's epoch is over, it returns `nil`."
  @spec count_success(t()) :: integer() | nil
  def count_success(%{successes: successes, shared: shared} = gate) do
    time = note_success(gate)
    count = :atomics.add_get(successes, 1, 1)

    # The circuit's process does not know of this count, and at `@wake_at` a report can be due.
    if count == 1, do: WorkQueue.add(gate.pid)
    if count == :atomics.get(shared, @wake_at), do: send(gate.pid, :collect)
    if count > 0, do: time
  end

  @spec note_success(t()) :: integer()
  def note_success(gate),
    do: tap(:erlang.system_time(:millisecond), &:atomics.put(gate.shared, @last_success, &1))

  @doc "Whether a call of this VM has succeeded after the millisecond of this precise time."
  @spec succeeded_since?(t(), integer() | nil) :: boolean()
  def succeeded_since?(_gate, nil), do: false

  def succeeded_since?(gate, time),
    do: last_success(gate) > Clock.to_ms(time + System.time_offset(:nanosecond))

  @spec count(t(), :rejected | :ignored) :: :ok
  def count(gate, kind) do
    if :atomics.add_get(gate.shared, index(kind), 1) == 1, do: WorkQueue.add(gate.pid)
    :ok
  end

  @doc "Counts a rejected call, and returns its error. `retry_after` is in milliseconds."
  @spec reject(t(), non_neg_integer() | nil) :: {:error, Status.t()}
  def reject(gate, retry_after) do
    count(gate, :rejected)

    Readiness.back_off(gate.readiness, retry_after)

    if :atomics.get(gate.shared, @rejecting) == 0 and
         :atomics.compare_exchange(gate.shared, @rejecting, 0, @told_circuit) == :ok,
       do: send(gate.pid, {:rejected, gate.cause})

    fields = %{retry_after: retry_after, cause: gate.cause, shedding_cause: nil}
    {:error, Map.merge(gate.status, fields)}
  end

  @doc "Notes that the log knows of the rejections."
  @spec begin_rejections(t()) :: :ok
  def begin_rejections(gate), do: :atomics.put(gate.shared, @rejecting, @told_log)

  @doc "Whether the log must now say that calls pass again. It is true once for each recovery."
  @spec end_rejections(t()) :: boolean()
  def end_rejections(gate),
    do:
      gate.admit == :all and not gate.throttled and
        :atomics.compare_exchange(gate.shared, @rejecting, @told_log, 0) == :ok

  @spec has_successes?(t()) :: boolean()
  def has_successes?(gate), do: :atomics.get(gate.successes, 1) != 0

  @spec last_success(t()) :: integer()
  def last_success(gate), do: :atomics.get(gate.shared, @last_success)

  @doc "Makes a caller send `:collect` when `count` successes wait. With `nil`, none does."
  @spec wake_at(t(), pos_integer() | nil) :: term()
  def wake_at(gate, count) do
    :atomics.put(gate.shared, @wake_at, count || 0)
    # The counter can have passed `count` already, and no caller would then see that value.
    if count && :atomics.get(gate.successes, 1) >= count, do: send(gate.pid, :collect)
  end

  @spec take(t(), :successes | :rejected | :ignored) :: integer()
  def take(gate, :successes), do: :atomics.exchange(gate.successes, 1, 0)
  def take(gate, kind), do: :atomics.exchange(gate.shared, index(kind), 0)

  defp index(:rejected), do: @rejected
  defp index(:ignored), do: @ignored

  @doc "Begins another epoch. Also returns the last successes of the old one."
  @spec renew(t(), tuple()) :: {integer(), t()}
  def renew(gate, epoch) do
    count = :atomics.exchange(gate.successes, 1, @retired)
    {count, %{gate | epoch: epoch, successes: :atomics.new(1, [])}}
  end
end
