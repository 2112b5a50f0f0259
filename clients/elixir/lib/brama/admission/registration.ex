defmodule Brama.Admission.Registration do
  @moduledoc false
  # What this VM has told the cluster about the policy of a circuit, and which notes it has logged.
  # See "Registration" in docs/internals/mechanisms.md.

  alias Brama.{Log, Policy}
  alias Brama.Admission.State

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
end
