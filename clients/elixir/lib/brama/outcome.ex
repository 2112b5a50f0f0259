defmodule Brama.Outcome do
  @moduledoc "How a call has ended."

  alias Brama.Outcome.Reason

  @typedoc """
  The options are those of `Brama.success/2` and `Brama.failure/2`.

  Without `:class`, a failure has the class of its reason: `timeout`, an HTTP status, the name of a
  gRPC code, or an atom. A rule of the circuit for the reason's struct or atom precedes that, unless
  the circuit ignores the class. The failure is ignored if the reason is a rejection by a circuit, a
  cancellation, or a mistake of the caller such as an invalid header. The timeout of a local pool is
  ignored only if a call of the circuit has succeeded in this VM meanwhile.

  The fleet gets a reason that is an atom or a text. With `stated: false`, the text is that of an
  error, and stays in this VM. So does the text of any other term.
  """
  @type verdict ::
          :success
          | :ignore
          | :failure
          | {:success, keyword()}
          | {:failure, reason :: term()}
          | {:failure, reason :: term(), keyword()}

  @typedoc false
  @type t :: %__MODULE__{}

  # `kind` is a field of the protocol's summary, and `details` are fields of its item. `rule` is the
  # class or range under which a failure is counted. Of the `count` calls, `sampled` count as
  # consecutive. `was_slow` marks the end of a slow call.
  #
  # A failure has a `Brama.Outcome.Reason`. `Brama.Admission.Recorder.Repeats` sets `key` and
  # `repeats`.
  #
  # `client_error?` marks a failure such as a 404, and `client_error_status` is the 4xx of a call
  # that counts as a success. `unrun` marks a lazy query that has not run. A verdict is `explicit`
  # if the program itself has given it. A cancelled call that no drop limit judges has
  # `abandoned_since`, the time of its admission.
  #
  # The success of a stream at one of its items is a `first_item`, and its good end then has the
  # kind `:completed`. A failure after an item has `broken_after`, the milliseconds of its call.
  #
  # `names`, `rejected_by` and `pool_timeout` come from `Brama.Outcome.Failure`, and `facts` from
  # `Brama.Outcome.Facts`. `class_facts` only repeat the class, so a report has them only together
  # with `duration_ms`.
  defstruct [:kind, :reason, :class, :rule, :generation, :permit_id, :rejected_by] ++
              [
                client_error_status: nil,
                unrun: false,
                client_error?: false,
                explicit: false,
                abandoned_since: nil,
                key: nil,
                repeats: nil,
                facts: nil,
                class_facts: nil,
                duration_ms: nil,
                first_item: false,
                broken_after: nil,
                count: 1,
                sampled: 0,
                was_slow: false,
                names: [],
                pool_timeout: false
              ] ++
              [metadata: %{}, details: %{}]

  # Whether the dependency has broken a stream after its first item.
  @doc false
  @spec broken?(t()) :: boolean()
  def broken?(outcome),
    do: outcome.broken_after != nil and outcome.kind == :failures and not outcome.client_error?

  # Gives a failure its text now, for one that other callers see before its report.
  @doc false
  @spec prepare(t()) :: t()
  def prepare(%{reason: reason} = outcome) do
    if Reason.pending?(reason),
      do: %{outcome | reason: Reason.prepare(reason, Reason.deadline())},
      else: outcome
  end
end
