defmodule Brama do
  @moduledoc """
  Circuit breakers that a fleet shares.

      iex> Brama.call("payment_api", fn -> {:ok, :paid} end)
      {:ok, :paid}
      iex> Brama.open_circuit!("payment_api", reason: "Maintenance")
      iex> {:error, status} = Brama.call("payment_api", fn -> {:ok, :paid} end)
      iex> {status.state, status.reason}
      {:open, "Maintenance"}

  Each function that takes an identifier also takes the option `:scope`. Durations are in
  milliseconds. The reference lists settings and options.

  Trouble with the cluster fails no guarded call. Functions that need the role `operate` return
  `{:error, %Brama.Error{}}` if the cluster refuses them or does not answer.
  """

  alias Brama.{EventDispatcher, Outcome, Permit, Status}
  alias Brama.API.{Call, Commands, Ready}
  alias Brama.Base.Name
  alias Brama.Session.Cluster

  @type id :: String.t() | atom()
  @type error :: {:error, :not_found | Brama.Error.t()}

  @doc """
  Registers a circuit in this VM, and in the cluster unless it exists there.

  Takes `:metadata`, the options of `Brama.Policy`, and those of `call/3` and `stream/3` for the
  calls of this VM: `:timeout`, `:stream_timeout`, `:drop_limit`, `:classify` and `:reason`. A
  circuit that exists in the cluster keeps its state. `Brama.Policy` says when it takes these
  options. Waits for the cluster for at most `acquire_timeout`, and succeeds without it.
  `:already_registered` is about this VM, so each replica can match on `{:ok, _}`.

  An unknown option causes a warning. An invalid value of the policy is an error, and registers
  nothing. If the cluster refuses the name or the policy, that is an error too, and this VM guards
  the calls alone until the next `register`.
  """
  @spec register(id(), keyword()) ::
          {:ok, Status.t()} | {:error, :already_registered | Brama.Error.t()}
  defdelegate register(identifier, opts \\ []), to: Commands

  @doc "Removes a circuit for the whole fleet, if it exists. Needs the role `operate`."
  @spec unregister(id(), keyword()) :: :ok | error()
  def unregister(identifier, opts \\ []), do: Commands.unregister(Name.new(identifier, opts))

  @doc """
  Calls `fun` if the circuit admits it, and reports the outcome. Registers the circuit with `opts`
  at the first call, and raises `Brama.Error` if these are invalid.

    * `:error_handler` maps the result to a `t:Brama.Outcome.verdict/0`. The default is
      `Brama.Decorator.default_error_handler/1`, which also judges HTTP responses.
    * `:fallback` gets the status if the call is rejected, and gives the result. Without it, the
      result is `{:error, status}`.
    * `:timeout` runs `fun` in a task, and kills that at the deadline. The result is then
      `{:error, :timeout}`, a failure of the class `timeout`. The time begins at the admission.
      The task has a copy of the caller's process dictionary. If it ends in time, the caller gets
      the changed entries, except those with a pid, a port or a reference.
    * `:drop_limit`: if the calling process is killed or shut down after at least this time, the
      call is a failure of the class `timeout`. Otherwise it is ignored. Without this option, it is
      such a failure if it has run far longer than calls normally do, while none has succeeded.
    * `:classify` maps the exception or the reason of a failure to its class, `:ignore`, or `nil` for
      the default.
    * `:reason` maps it to the text that the fleet and rejected callers see, or `nil` for the
      default.

  Inside a probe, further calls of that circuit are admitted, also those of the caller's tasks.
  Inside any other call of an adaptive circuit, they share its slot, so neither a limit nor
  shedding rejects them. That ends when three of them have failed, or when the fleet is stopped.

  Exceptions, throws and exits count as failures, and reach the caller unchanged.

  If the result is a `Stream`, or a good response whose body is one, the call ends with that stream,
  as in `stream/3`. With the option `:stream_timeout`, this function is the same as that one.
  """
  @spec call(id(), (-> term()), keyword()) :: term()
  defdelegate call(identifier, fun, opts \\ []), to: Call, as: :run

  @doc """
  Like `call/3`, for a function that returns a lazy `Enumerable`: by itself, after `:ok`, or as the
  body of a response. The result has a `Stream` of the same items in its place.

  The call ends with that stream. It fails if the stream raises, or has an item `{:error, reason}`.
  A reader that stops early ends it as a success. If no process begins to read within 2 seconds, the
  call has the outcome of its result, and the stream no longer counts.

    * `:stream_timeout` is the longest wait for the first item, including `fun`, and for each next
      one. The reader's own time does not count.
    * `:timeout` limits only the wait for the first item.

  With either option, `fun` and the stream run in one task, which is killed at the deadline. The
  result is then `{:error, :timeout}`, or the stream raises a `Brama.Error` with the reason
  `"TIMEOUT"`.
  """
  @spec stream(id(), (-> term()), keyword()) :: term()
  def stream(identifier, fun, opts \\ []), do: Call.run(identifier, fun, opts, true)

  @doc """
  Asks for admission of a call that `release/2` ends. Registers the circuit like `call/3`.

  A process can have many permits. If it exits, their calls count as ignored, except after
  `:drop_limit`.
  """
  @spec acquire(id(), keyword()) :: {:ok, Permit.t()} | {:error, Status.t()}
  defdelegate acquire(identifier, opts \\ []), to: Call

  @doc """
  Reports an item of the stream that a permit guards, from any process. Call it for each item, and
  `release/2` at the end. The first item sets the latency of the call, and frees its slot.
  """
  @spec item(Permit.t()) :: :ok
  defdelegate item(permit), to: Call

  @doc "Reports the outcome of the call of a permit, from any process. Only the first one counts."
  @spec release(Permit.t(), Outcome.verdict()) :: :ok
  defdelegate release(permit, verdict), to: Call

  @doc """
  Whether the calling process may make a call now. False if this VM has not registered the circuit.

  In a half-open circuit, `true` takes a probe. The process has it until it reports or exits, or
  until `probe_timeout`. To look at a circuit without making a call, use `status/2`.
  In an adaptive circuit, it counts as a running call until the process reports, asks or exits.
  While that circuit blocks its fleet's calls, it is `true` only for probe traffic.
  """
  @spec available?(id(), keyword()) :: boolean()
  def available?(identifier, opts \\ []), do: Call.available?(Name.new(identifier, opts))

  @doc """
  The milliseconds until this VM should try its next call, or 0 if it should do so now.

  Unlike `available?/2`, it takes no probe and counts as no call. It sends no message and registers
  nothing, so it is 0 for a circuit that this VM does not have. The next call can still be rejected.

  The time is positive while the circuit is open or forced open, or while this VM is suspended. In a
  half-open circuit, and while an adaptive one has stopped its fleet, it is positive for 0.5 to 5 s
  after a rejection. A limit or a ramp leaves it at 0. It is 5 s if the pause has no known end.
  """
  @spec ready_in(id(), keyword()) :: non_neg_integer()
  def ready_in(identifier, opts \\ []), do: Ready.ready_in(Name.new(identifier, opts))

  @doc """
  Waits until `ready_in/2` is 0. That needs no call, so a consumer of a queue can wait here before
  each message, and its next call can be the probe.

  Takes `:timeout`, which is 5000 by default and can be `:infinity`. An invalid one raises an
  `ArgumentError`. `close/1` and the end of the application end the wait with `{:error, :closed}`.
  The wait blocks only the calling process, and leaves no message in its mailbox.
  """
  @spec wait_ready(id(), keyword()) :: :ok | {:error, :timeout | :closed}
  def wait_ready(identifier, opts \\ []),
    do: Ready.wait(Name.new(identifier, opts), Keyword.get(opts, :timeout, 5_000))

  @doc "Reports a successful call. Takes `:metadata`. Does not wait for the cluster."
  @spec success(id(), keyword()) :: :ok | {:error, :not_found}
  def success(identifier, opts \\ []) do
    verdict = if opts[:metadata], do: {:success, opts}, else: :success
    Call.report(Name.new(identifier, opts), verdict)
  end

  @doc """
  Reports a failed call. Takes `:reason` (any term), `:class`, `:retry_after` and `:metadata`.
  The fleet gets a reason that is a text or an atom, and only the type and the facts of another
  term. Does not wait for the cluster.
  """
  @spec failure(id(), keyword()) :: :ok | {:error, :not_found}
  def failure(identifier, opts \\ []),
    do: Call.report(Name.new(identifier, opts), {:failure, opts[:reason], opts})

  @doc """
  Reads the status from the cluster. It includes all outcomes that this VM has reported.

  If the cluster does not answer within `timeout`, a circuit of this VM has its local status.
  """
  @spec status(id(), keyword()) :: {:ok, Status.t()} | error()
  def status(identifier, opts \\ []), do: Commands.status(Name.new(identifier, opts))

  @doc """
  Changes the given options of `Brama.Policy`.

  With an identifier, it changes that circuit for the whole fleet, and needs the role `operate`.
  Without one, it sets defaults for the circuits that this VM registers from now on, and also takes
  `:follow_deployment`, `:cleanup_interval` and `:inactive_threshold`.
  """
  @spec configure(id() | nil, keyword()) :: :ok | error()
  defdelegate configure(identifier \\ nil, opts), to: Commands

  @doc """
  Opens a circuit. Takes `:reason`, and `:expiry` or `:expires_in` for this opening. Needs the role
  `operate`.
  """
  @spec open_circuit!(id(), keyword()) :: :ok | error()
  def open_circuit!(identifier, opts \\ []), do: Commands.switch(identifier, :open, opts)

  @doc "Closes a circuit and keeps its failure count. Takes `:reason`. Needs the role `operate`."
  @spec close_circuit!(id(), keyword()) :: :ok | error()
  def close_circuit!(identifier, opts \\ []), do: Commands.switch(identifier, :close, opts)

  @doc "Closes a circuit and clears its failure count. Takes `:reason`. Needs the role `operate`."
  @spec reset_circuit!(id(), keyword()) :: :ok | error()
  def reset_circuit!(identifier, opts \\ []), do: Commands.switch(identifier, :reset, opts)

  @doc """
  Sends `{:brama_event, event}` to the calling process, for each `t:Brama.EventDispatcher.event/0`
  that matches all of `:events`, `:connection`, `:scope` and the function `:filter`.

  `events: [:condition_change]` selects the events with which the fleet starts and stops rejecting
  calls, with any policy. `:condition_updated` selects all other changes of the replicated
  condition. `:suspension_started` and `:suspension_ended` tell that suspensions reject most calls,
  `:wrong_requests_started` and `:wrong_requests_ended` that only client errors are left, and
  `:unanswered_started` and `:unanswered_ended` that no call gets an answer.
  Events are for people and dashboards. A consumer of a queue pauses by `wait_ready/2`.

  With `:connection` or `:scope`, this includes circuits that this VM has not registered.
  """
  @spec subscribe(keyword()) :: {:ok, pid()}
  defdelegate subscribe(opts \\ []), to: EventDispatcher

  @doc "Ends one subscription, or all those of the calling process that have the given options."
  @spec unsubscribe(pid() | keyword()) :: :ok
  defdelegate unsubscribe(subscription \\ []), to: EventDispatcher

  @doc "Waits until the cluster has answered for all outcomes so far."
  @spec flush(non_neg_integer()) :: :ok | {:error, :timeout}
  def flush(timeout \\ 5_000), do: Commands.flush(:flush, timeout)

  @doc """
  Returns unused probes, flushes and disconnects. Later calls are decided offline.

  The application does this when it stops. What is left counts as `dropped` in `health/0`.
  """
  @spec close(non_neg_integer()) :: :ok | {:error, :timeout}
  def close(timeout \\ 5_000), do: Commands.close(timeout)

  @doc """
  How this VM is connected, without a request.

  `dropped` counts the outcomes that it has given up. `last_error` is the latest trouble with the
  cluster, with the node's own explanation. It stays after the trouble has passed.
  """
  @spec health() :: %{
          connected: boolean(),
          dropped: non_neg_integer(),
          last_error: String.t() | nil
        }
  defdelegate health, to: Cluster
end
