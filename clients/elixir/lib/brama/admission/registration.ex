defmodule Brama.Admission.Registration do
  @moduledoc false
  # What this VM has told the cluster about the policy of a circuit, and what it has logged of the
  # answers.
  #
  # The cluster counts the calls of a circuit only after a client has *registered* it, with the
  # policy that the program declares. Until then the circuit is *missing*.
  #
  # An existing circuit normally keeps its policy. A program can choose that its declared policy
  # *follows the deployment* instead. The cluster then uses the policy of the service's process that
  # has started last. For example, a rollout changes `max_attempts` from 5 to 10. The first new
  # process sets 10, and a process that started earlier cannot set 5 again.
  #
  # If a declared policy does not apply, the node's answer has a *note* that says why. The client
  # logs each kind of note once for a circuit.
  #
  # See "Register" in docs/internals/protocol.md.

  alias Brama.{Log, Policy}
  alias Brama.Admission.State

  # The fields:
  #   - `answered`: the cluster has answered a registration. It is false again after the circuit was
  #     missing.
  #   - `noted`: the kinds of notes that are logged already.
  #   - `metadata`: the labels that a registration sends.
  defstruct [:metadata, answered: false, noted: []]

  @type t :: %__MODULE__{
          metadata: map() | nil,
          answered: boolean(),
          noted: [String.t()]
        }

  @doc """
  The field `register` of a request. It asks to follow the deployment only until the cluster has
  answered once.
  """
  @spec message(State.t()) :: map()
  def message(%{policy: policy, follows: follows} = circuit) do
    wire = Policy.to_wire(policy)

    %{
      policy: if(follows or wire != %{}, do: wire),
      metadata: circuit.registration.metadata,
      follow: follows and not circuit.registration.answered
    }
  end

  @doc """
  Adds the age of this VM to a registration that follows the deployment, for one attempt to send it.
  By that age, the cluster tells newer processes from older ones.
  """
  @spec with_age(map()) :: map()
  def with_age(%{register: %{follow: true}} = wanted) do
    age = System.monotonic_time() - :erlang.system_info(:start_time)
    put_in(wanted.register[:process_age_ms], System.convert_time_unit(age, :native, :millisecond))
  end

  def with_age(wanted), do: wanted

  @doc """
  Handles the node's answer to the registration `register`, and logs its notes. The circuit must
  already have its *view* from that answer: the node's message about its state.
  """
  @spec answer(State.t(), map(), [map()]) :: State.t()
  def answer(circuit, register, notes) do
    answered? = circuit.view.admit != :missing and register.follow == circuit.follows
    circuit = update_in(circuit.registration.answered, &(&1 or answered?))
    Enum.reduce(notes, circuit, &log_once/2)
  end

  # The note `kept` says that an existing circuit keeps its policy. Only the first registration asks
  # to follow the deployment, so the later ones can get this note. It is then misleading.
  defp log_once(%{"kind" => "kept"}, %{follows: true} = circuit), do: circuit

  defp log_once(%{"kind" => kind, "text" => text}, %{registration: %{noted: noted}} = circuit) do
    if kind in noted do
      circuit
    else
      Log.write(if(kind == "newer_process", do: :info, else: :warning), text)
      put_in(circuit.registration.noted, [kind | noted])
    end
  end
end
