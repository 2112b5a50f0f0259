defmodule Brama.Admission.Gate do
  @moduledoc false
  # The *gate* is what a circuit's process publishes in ETS for its callers: its decision, and
  # counters for outcomes that can wait.
  #
  # If each call sent a message to that process, it would be a bottleneck. So a caller reads the
  # gate. For example, while `admit` is `:all`, 10,000 successful calls only add to an atomic
  # counter, which the process collects for its next report. While `admit` is `:none`, callers make
  # their rejections from the gate's `status`. With any other value they ask the process.
  #
  # An *epoch* is the time between two changes of the circuit's state, and a success must count for
  # the epoch that has admitted it. So each epoch has its own counter `successes`. When an epoch
  # ends, the process takes the count, and *retires* the counter by making it negative. A caller
  # that adds to it afterwards sees the negative result, and knows that its success was not counted.
  # The counters in `shared` last as long as the circuit.
  #
  # Callers also ask the process in these cases:
  #   - The process must monitor the call, because it can become slow or comes from
  #     `Brama.acquire/2`.
  #   - `probing` is true: a *probe* runs, the call with which a half-open circuit tests its
  #     dependency. Calls inside the probe must pass, and only the process can recognize them.
  #   - The VM has stood still for 3 s or more, so the decision can be out of date. `pause` is the
  #     last such standstill that the gate knows.
  #   - A call would be rejected at the time `counts_at` or later. The process keeps a model of the
  #     breaker that this VM would have without Brama, and must count that call for it.
  #
  # The other fields:
  #   - `retry_at` and `cause`: when a rejected call should try again, and why it is rejected.
  #   - `slow_ms`: a call that runs for longer counts as slow.
  #   - `every_ms`: the longest time that the cluster allows between two reports.
  #   - `slot`: the counters in which an adaptive circuit counts its running calls.
  #   - `down`: an adaptive circuit rejects nearly all calls, because its dependency is down.
  #   - `readiness`: when a consumer of a queue should try its next call.
  #   - `options` and `follows`: the default options of calls, and the choice `follow_deployment`.
  #
  # Each call copies the gate out of ETS, and the error in `status` can be a large term. So `status`
  # has that term only while all calls are rejected.
  #
  # A periodic cleanup removes idle circuits. It reads the gate too, so it need not wake their
  # processes.

  alias Brama.Status
  alias Brama.Admission.{Decide, Readiness, WorkQueue}
  alias Brama.Base.{Clock, Name}

  defstruct [:pid, :admit, :epoch, :status, :retry_at, :slow_ms, :every_ms, :successes, :shared] ++
              [:pause, :slot, :cause, :counts_at, :down, :readiness] ++
              [probing: false, follows: false, options: %{}]

  @type t :: %__MODULE__{}

  # So far below 0 that late additions never make a retired counter positive.
  @retired -(2 ** 62)
  # The indexes in `shared`: the rejected and the ignored calls, the time of the last success, the
  # count of successes that wakes the process, whether a report waits, since when the circuit is
  # idle, and whether the log knows of rejections.
  @counters %{rejected: 1, ignored: 2}
  @last_success 3
  @wake_at 4
  @waiting 5
  @idle_since 6
  @rejecting 7
  # The log has one line when a circuit begins to reject calls. The first rejected call tells the
  # circuit's process, which tells the log. The value at `@rejecting` is 0 at first, then
  # `@told_circuit`, and then `@told_log`.
  @told_circuit 1
  @told_log 2
  # The value at `@idle_since` for a circuit that must not be removed: a time that never comes.
  @never 2 ** 62

  @spec new() :: t()
  def new,
    do: %__MODULE__{pid: self(), successes: :atomics.new(1, []), shared: :atomics.new(7, [])}

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public, read_concurrency: true])

  @spec lookup(Name.t()) :: t() | nil
  def lookup(name) do
    case :ets.lookup(__MODULE__, name) do
      [{_name, gate}] -> gate
      [] -> nil
    end
  end

  @spec delete(Name.t()) :: true
  def delete(name) do
    # `WorkQueue` lists the circuits that have something for the next report, so that the report
    # need not ask idle ones.
    for {_, gate} <- :ets.take(__MODULE__, name), do: WorkQueue.delete(name, gate.pid)
    true
  end

  @spec circuits() :: [{Name.t(), pid()}]
  def circuits, do: :ets.select(__MODULE__, [{{:"$1", %{pid: :"$2"}}, [], [{{:"$1", :"$2"}}]}])

  @doc "The circuits that have calls to collect or report, or have had none for `threshold` ms."
  @spec to_clean_up(non_neg_integer()) :: [pid()]
  def to_clean_up(threshold) do
    latest = Clock.now() - threshold

    for {pid, successes, shared} <- counters(),
        waiting?(successes, shared) or :atomics.get(shared, @idle_since) <= latest,
        do: pid
  end

  @doc """
  Tells the cleanup whether the circuit has something to report, and since when it is idle.
  `idle_since` is `nil` if the circuit must not be removed.
  """
  @spec put_activity(t(), boolean(), integer() | nil) :: :ok
  def put_activity(gate, waiting?, idle_since) do
    if waiting?, do: WorkQueue.add(gate.pid)
    :atomics.put(gate.shared, @waiting, if(waiting?, do: 1, else: 0))
    :atomics.put(gate.shared, @idle_since, idle_since || @never)
  end

  defp counters do
    # Select only these three fields, so that the rest of each gate is not copied.
    gate = %{pid: :"$1", successes: :"$2", shared: :"$3"}
    :ets.select(__MODULE__, [{{:_, gate}, [], [{{:"$1", :"$2", :"$3"}}]}])
  end

  defp waiting?(successes, shared) do
    :atomics.get(successes, 1) != 0 or :atomics.get(shared, @counters.rejected) != 0 or
      :atomics.get(shared, @counters.ignored) != 0 or :atomics.get(shared, @waiting) != 0
  end

  @spec size() :: non_neg_integer()
  def size, do: :ets.info(__MODULE__, :size)

  @doc """
  Writes the gate into ETS if it differs from `old`. While all calls are admitted, another failure
  count is no difference, because only rejected callers read that count.
  """
  @spec publish(t(), t(), Name.t()) :: term()
  def publish(gate, old, name) do
    old =
      if old.admit == :all,
        do: put_in(old.status.failure_count, gate.status.failure_count),
        else: old

    if gate != old, do: :ets.insert(__MODULE__, {name, gate})
  end

  @doc """
  Whether the circuit's process must monitor the caller and time the call. `via` is the function of
  `Brama` that asks. The process also monitors each probe, whatever this function says.
  """
  @spec tracks?(t(), Decide.via()) :: boolean()
  # A program reports the end of a call from `Brama.acquire/2` itself, and can exit before it does.
  # A call from `Brama.call/3` needs a timer only if it can become slow.
  def tracks?(gate, via), do: via == :acquire or (via == :call and gate.slow_ms != nil)

  @doc "Counts a success. Returns false, and counts none, if the epoch of this gate is over."
  @spec count_success(t()) :: boolean()
  def count_success(gate) do
    note_success(gate)
    count = :atomics.add_get(gate.successes, 1, 1)

    # The circuit's process does not know of this count. So the first success lists the circuit for
    # the next report. At the count `@wake_at`, a report can be due at once, so the process is
    # woken.
    if count == 1, do: WorkQueue.add(gate.pid)
    if count == :atomics.get(gate.shared, @wake_at), do: send(gate.pid, :collect)
    count > 0
  end

  @spec note_success(t()) :: :ok
  def note_success(gate),
    do: :atomics.put(gate.shared, @last_success, :erlang.system_time(:millisecond))

  @doc "Whether a call of this VM has succeeded after the millisecond of this monotonic time."
  @spec succeeded_since?(t(), integer() | nil) :: boolean()
  # A timeout in the wait for a pool's connection is ignored if another call has succeeded
  # meanwhile, because the dependency then works.
  def succeeded_since?(_gate, nil), do: false

  def succeeded_since?(gate, time),
    do:
      last_success(gate) >
        System.convert_time_unit(time + System.time_offset(), :native, :millisecond)

  @spec count(t(), :rejected | :ignored) :: :ok
  def count(gate, kind) do
    if :atomics.add_get(gate.shared, @counters[kind], 1) == 1, do: WorkQueue.add(gate.pid)
    :ok
  end

  @doc "Counts a rejected call, and returns its error. `retry_after` is in milliseconds."
  @spec reject(t(), non_neg_integer() | nil) :: {:error, Status.t()}
  def reject(gate, retry_after) do
    count(gate, :rejected)

    # A consumer of a queue pauses after a rejection, if the circuit admits some calls and so cannot
    # say in advance which will pass.
    Readiness.back_off(gate.readiness, retry_after)

    # Only the first rejected call tells the process, for the line in the log.
    if :atomics.get(gate.shared, @rejecting) == 0 and
         :atomics.compare_exchange(gate.shared, @rejecting, 0, @told_circuit) == :ok,
       do: send(gate.pid, {:rejected, gate.cause})

    {:error, Map.merge(gate.status, %{retry_after: retry_after, cause: gate.cause})}
  end

  @doc "Notes that the log knows of the rejections."
  @spec begin_rejections(t()) :: :ok
  def begin_rejections(gate), do: :atomics.put(gate.shared, @rejecting, @told_log)

  @doc "Whether the log must now say that calls pass again. It is true once for each recovery."
  @spec end_rejections(t()) :: boolean()
  def end_rejections(gate),
    do:
      gate.admit == :all and
        :atomics.compare_exchange(gate.shared, @rejecting, @told_log, 0) == :ok

  @spec has_successes?(t()) :: boolean()
  def has_successes?(gate), do: :atomics.get(gate.successes, 1) != 0

  @spec last_success(t()) :: integer()
  def last_success(gate), do: :atomics.get(gate.shared, @last_success)

  @doc """
  Makes a caller send `:collect` to the circuit's process when `count` successes wait in the
  counter. With `nil`, no caller does.
  """
  @spec wake_at(t(), pos_integer() | nil) :: term()
  def wake_at(gate, count) do
    :atomics.put(gate.shared, @wake_at, count || 0)
    # The counter can have passed `count` already, and no caller would then see that value.
    if count && :atomics.get(gate.successes, 1) >= count, do: send(gate.pid, :collect)
  end

  @spec take(t(), :successes | :rejected | :ignored) :: integer()
  def take(gate, :successes), do: :atomics.exchange(gate.successes, 1, 0)
  def take(gate, kind), do: :atomics.exchange(gate.shared, @counters[kind], 0)

  @doc "Begins another epoch. Also returns the last successes of the old one."
  @spec renew(t(), tuple()) :: {integer(), t()}
  def renew(gate, epoch) do
    count = :atomics.exchange(gate.successes, 1, @retired)
    {count, %{gate | epoch: epoch, successes: :atomics.new(1, [])}}
  end
end
