defmodule Brama.Admission.Permits do
  @moduledoc false
  # Asks the cluster for permits, and keeps a granted one until a call takes it. A circuit has at
  # most one request in flight. See "Probes" in docs/internals/protocol.md.

  alias Brama.Outcome
  alias Brama.Admission.{Recorder, State}
  alias Brama.Base.{Clock, Settings, Wire}

  @typedoc """
  `:admitted` needs no permit, and `:refused` has the pause in milliseconds. After `:unknown`, the
  cluster may have granted the permit.
  """
  @type answer :: {:probe | :admitted | :refused, integer()} | :unknown | :not_applied

  # After a request without an answer, the client waits for so many milliseconds before the next.
  @retry_pause 100
  # The same pause for a circuit that is offline because its requests get no answer.
  @unanswered_pause 1_000

  @doc "Whether a request in the background is due, while the requests get no answer."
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

  @doc "Waits for a random time, so that not all clients of a large fleet ask at once."
  @spec delay(State.t()) :: State.t()
  def delay(circuit) do
    case circuit.link.get(:extra_wait) do
      0 -> circuit
      most -> pause(circuit, State.epoch(circuit), :rand.uniform(most))
    end
  end

  @spec answer(State.t(), answer()) :: State.t()
  def answer(%{admission: %{asking: {id, epoch}}} = circuit, result) do
    circuit = put_in(circuit.admission.asking, nil)

    circuit =
      if is_tuple(result), do: end_unanswered(circuit), else: unanswered(circuit)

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

  @doc "Lets the view decide again, after a time in which the requests got no answer."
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
