defmodule Brama.Admission.Registration do
  @moduledoc false
  # Registers a circuit with the cluster. The registration travels with each report, so this module
  # tracks whether the cluster has answered it, and which of the cluster's notes it has logged. See
  # "Registration" in docs/internals/protocol.md.

  alias Brama.{Log, Policy}
  alias Brama.Admission.{Backup, State}
  alias Brama.Admission.Recorder.ReportBuffer
  alias Brama.Base.{Clock, Name, Settings, Text}

  # `answered` is false again after the circuit was missing.
  defstruct [:metadata, answered: false, noted: []]

  @type t :: %__MODULE__{
          metadata: map() | nil,
          answered: boolean(),
          noted: [String.t()]
        }

  @doc "The field `register` of a request. It asks to follow only until the cluster has answered."
  @spec message(State.t()) :: map()
  def message(%{policy: policy, follows: follows} = circuit) do
    wire = Policy.to_wire(policy)

    %{
      policy: if(follows || wire != %{}, do: wire),
      metadata: circuit.registration.metadata,
      follow: follows == true and not circuit.registration.answered,
      follow_by_default: follows == :by_default and not circuit.registration.answered
    }
  end

  @doc "Adds the age of this VM, by which the cluster tells newer processes from older ones."
  @spec with_age(map()) :: map()
  def with_age(%{register: register} = wanted)
      when register.follow or register.follow_by_default do
    age = System.monotonic_time() - :erlang.system_info(:start_time)
    put_in(wanted.register[:process_age_ms], System.convert_time_unit(age, :native, :millisecond))
  end

  def with_age(wanted), do: wanted

  @doc "Logs the notes for the registration `register`. The circuit must have that answer's view."
  @spec answer(State.t(), map(), [map()]) :: State.t()
  def answer(circuit, register, notes) do
    answered? = circuit.view.admit != :missing and asked(register) == (circuit.follows || nil)
    circuit = update_in(circuit.registration.answered, &(&1 or answered?))

    # Only the first registration asks to follow, so `kept` for a later one would mislead.
    later? = circuit.follows && !asked(register)
    notes |> Enum.reject(&(later? && &1["kind"] == "kept")) |> Enum.reduce(circuit, &log_once/2)
  end

  defp asked(%{follow: true}), do: true
  defp asked(%{follow_by_default: true}), do: :by_default
  defp asked(_register), do: nil

  defp log_once(%{"kind" => kind, "text" => text}, %{registration: %{noted: noted}} = circuit) do
    if kind in noted do
      circuit
    else
      Log.write(if(kind == "newer_process", do: :info, else: :warning), text)
      put_in(circuit.registration.noted, [kind | noted])
    end
  end

  @doc "Registers the circuit, also if somebody has unregistered it."
  @spec declare(State.t(), Backup.t()) :: State.t()
  def declare(circuit, backup) do
    fields = Map.take(backup, [:status, :policy, :follows, :options, :declared])
    circuit = circuit |> Map.merge(fields) |> reset_answer()

    circuit = put_in(circuit.registration.metadata, Text.metadata(backup.status.metadata))
    circuit = %{circuit | refusal: nil, refused_until: nil}

    circuit = State.follow_view(%{circuit | seen: 0, unregistered: false})
    if Settings.get().standalone, do: circuit, else: register(circuit)
  end

  @doc "Turns `follow_deployment` on for a circuit that has begun without it."
  @spec follow(State.t(), Backup.t()) :: State.t()
  def follow(%{follows: old} = circuit, %{follows: new} = backup)
      when (new == true and old != true) or (new == :by_default and old == nil) do
    circuit =
      reset_answer(%{circuit | follows: new, policy: Map.merge(circuit.policy, backup.policy)})

    # A standalone client applies the policy itself. Any other client asks for a report at once,
    # because each report carries the registration.
    if Settings.get().standalone,
      do: State.configure(circuit, %{}),
      else: ReportBuffer.request(circuit, :urgent)
  end

  def follow(%{follows: nil} = circuit, %{follows: false}), do: %{circuit | follows: false}
  def follow(circuit, _backup), do: circuit

  @doc "The cluster must answer the registration again."
  @spec reset_answer(State.t()) :: State.t()
  def reset_answer(circuit), do: put_in(circuit.registration.answered, false)

  @doc "Begins a registration, unless one runs. It travels with a report, which is due at once."
  @spec register(State.t()) :: State.t()
  def register(%{registering_until: nil} = circuit) do
    until = Clock.deadline(Settings.get().acquire_timeout)
    ReportBuffer.request(%{circuit | registering_until: until}, :urgent)
  end

  def register(circuit), do: circuit

  @doc "The circuit's entry in a report (`:sync`), or in the request for a stream (`:watch`)."
  @spec wanted(State.t(), :sync | :watch) :: map()
  def wanted(circuit, :watch) do
    tag = if not (circuit.offline or needs_view?(circuit)), do: circuit.stream_tag
    # By `seen`, the node tells whether the circuit was removed on purpose since this VM saw it.
    %{name: Name.to_wire(circuit.name), seen: circuit.seen, tag: tag}
  end

  def wanted(circuit, :sync) do
    paused? = circuit.unregistered or (Clock.left(circuit.refused_until) || 0) > 0
    register = if not paused?, do: message(circuit)
    tag = if circuit.view.admit != :missing and not needs_view?(circuit), do: circuit.view.tag
    %{name: Name.to_wire(circuit.name), seen: circuit.seen, tag: tag, register: register}
  end

  # Only a view ends a last known mode.
  defp needs_view?(circuit), do: circuit.admission.last_known_mode.revision != nil
end
