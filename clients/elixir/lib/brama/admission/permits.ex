defmodule Brama.Admission.Permits do
  @moduledoc false
  # Asks the cluster for permits, and keeps a granted one until a call takes it. A circuit has at
  # most one request in flight.
  #
  # A half-open circuit tests its dependency with a real call, the *probe*. A fleet of 1,000 clients
  # must not send 1,000 probes. So a client first asks the cluster for a *permit*, and by default
  # the cluster gives out one at a time. A refusal states a pause, during which the client rejects
  # calls without asking.
  #
  # A permit can arrive after its caller has left. A call waits for a permit for at most a quarter
  # of its timeout. For example, a call with a timeout of 20 ms waits for 5 ms, but the answer takes
  # 8 ms. The client then keeps the permit for the next call. Otherwise calls with short timeouts
  # would never probe. If no call takes it in time, the client gives it back, by reporting it with
  # the outcome "ignored".
  #
  # If the requests get no answer for 3 s (by default), this circuit alone goes *offline*: a breaker
  # in this VM decides. Calls still cause a request, at most one a second, but do not wait for its
  # answer.
  #
  # Terms:
  #   - circuit: each circuit has one process in this VM. The argument `circuit` is the state of
  #     that process, a `Brama.Admission.State`.
  #   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
  #     and when to report them.
  #   - generation: a number that the cluster raises when a circuit changes its state, and when an
  #     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in
  #     which it was admitted.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. The
  #     breaker in this VM numbers its states as the cluster does. Each call remembers the epoch of
  #     its admission, so that its outcome cannot change a later state.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #
  # See "Probes" in docs/internals/protocol.md.

  alias Brama.Outcome
  alias Brama.Admission.{Recorder, State}
  alias Brama.Base.{Clock, Settings, Wire}

  @typedoc """
  The answer to a request.
    - `{:probe, generation}`: the cluster grants a permit.
    - `{:admitted, generation}`: the call may run and needs no permit.
    - `{:refused, pause}`: the client must not ask again for `pause` milliseconds.
    - `:unknown`: no answer has come, and the cluster may have granted the permit.
    - `:not_applied`: the request has failed, and the cluster has granted none.
  """
  @type answer :: {:probe | :admitted | :refused, integer()} | :unknown | :not_applied

  # After a request without an answer, the client waits for so many milliseconds before the next.
  @retry_pause 100
  # The same pause for a circuit that is offline because its requests get no answer.
  @unanswered_pause 1_000

  @doc """
  Whether the client must send a request for which no call waits. That applies to a circuit that is
  offline because its requests get no answer. It asks again if a call has come since the end of the
  pause after its last request.
  """
  @spec asks_alone?(State.t()) :: boolean()
  def asks_alone?(%{local: :unanswered, offline: false, admission: %{asking: nil}} = circuit),
    do: circuit.active_at >= circuit.admission.ask_at

  def asks_alone?(_circuit), do: false

  @doc "Asks for a permit. If the request outlasts its caller, the next caller takes the permit."
  @spec ask(State.t()) :: State.t()
  def ask(%{name: name} = circuit) do
    id = Wire.random_id()
    until = Clock.deadline(Settings.get().acquire_timeout)
    circuit.link.request_permit(name, id, until)

    %{
      circuit
      | admission: %{circuit.admission | asking: {id, circuit.gate.epoch}, asked_at: Clock.now()}
    }
  end

  @doc """
  In a large fleet, waits for a random time before the first request. Otherwise all clients would
  ask at the moment at which the circuit becomes half-open.
  """
  @spec delay(State.t()) :: State.t()
  def delay(circuit) do
    case circuit.link.extra_wait() do
      0 -> circuit
      most -> pause(circuit, State.epoch(circuit), :rand.uniform(most))
    end
  end

  @doc "Handles the answer to the request for a permit."
  @spec answer(State.t(), answer()) :: State.t()
  def answer(%{admission: %{asking: {id, epoch}}} = circuit, result) do
    circuit = put_in(circuit.admission.asking, nil)

    circuit =
      if is_tuple(result),
        do: circuit |> end_unanswered() |> Recorder.online(),
        else: unanswered(circuit)

    case result do
      {:admitted, generation} ->
        grant(circuit, epoch: {circuit.cluster_id, generation, nil})

      {:probe, generation} ->
        expires = Clock.deadline(circuit.status.probe_timeout)
        grant(circuit, epoch: {circuit.cluster_id, generation, nil}, id: id, expires: expires)

      {:refused, pause} ->
        pause(circuit, epoch, pause)

      :unknown ->
        circuit |> give_back(id) |> pause(epoch, @retry_pause)

      :not_applied ->
        pause(circuit, epoch, @retry_pause)
    end
  end

  defp unanswered(%{view: %{admit: :ask}, admission: admission} = circuit) do
    at = admission.unanswered_at || admission.asked_at + Settings.get().unreachable_after

    %{
      circuit
      | admission: %{admission | unanswered_at: at, ask_at: Clock.deadline(@unanswered_pause)}
    }
  end

  defp unanswered(circuit), do: circuit

  @doc """
  Ends the time in which the circuit is offline for lack of answers, so that its view decides again.
  It runs when the cluster has answered, or has sent a view of another generation.
  """
  @spec end_unanswered(State.t()) :: State.t()
  def end_unanswered(circuit) do
    circuit = put_in(circuit.admission.unanswered_at, nil)
    if circuit.local == :unanswered, do: State.follow_view(circuit), else: circuit
  end

  defp grant(circuit, fields) do
    # `expires` can be `nil`. `min/2` then returns the number, which Elixir orders before `nil`.
    until = min(Clock.deadline(Settings.get().acquire_timeout), fields[:expires])

    put_in(circuit.admission.granted, %{fields: fields, epoch: State.epoch(circuit), until: until})
  end

  @doc "Gives back the permit that no caller has taken."
  @spec give_back(State.t()) :: State.t()
  def give_back(%{admission: %{granted: granted}} = circuit),
    do: give_back(put_in(circuit.admission.granted, nil), granted[:fields][:id])

  defp give_back(circuit, nil), do: circuit

  defp give_back(circuit, id),
    do: Recorder.record(circuit, %Outcome{kind: :ignored, permit_id: id}, {nil, nil, nil})

  defp pause(circuit, epoch, duration),
    do: put_in(circuit.admission.pause, {epoch, Clock.deadline(duration)})
end
