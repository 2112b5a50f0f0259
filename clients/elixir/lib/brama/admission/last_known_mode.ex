defmodule Brama.Admission.LastKnownMode do
  @moduledoc false
  # Remembers the newest mode, such as `forced_open`, that a node without a quorum has reported.
  #
  # The views of such a node can be stale, so the client ignores them. But an operator's mode rarely
  # changes, and should still apply while the cluster is down. See "Last known mode" in
  # docs/internals/protocol.md.
  #
  #   - `revision`: that of the newest such view, or `nil` if the circuit's own view is newer.
  #   - `obeyed`: the client has found no quorum. `mode` then applies, and `nil` lifts the view's.
  #   - `awaited_until`: the calls of a circuit that begins offline wait this long for a mode.

  alias Brama.Status
  alias Brama.Admission.{State, View}
  alias Brama.Base.{Clock, Settings}

  defstruct [:cluster_id, :revision, :mode, :awaited_until, obeyed: false]

  @type t :: %__MODULE__{}

  # A circuit can begin offline while a node without a quorum is in reach. Its first calls then wait
  # until that node has told whether a mode applies.
  @spec await(State.t()) :: State.t()
  def await(circuit) do
    wait =
      if circuit.offline and circuit.link.can_learn_modes?(), do: Settings.get().acquire_timeout

    put_in(circuit.admission.last_known_mode.awaited_until, Clock.deadline(wait))
  end

  @doc """
  Takes the mode from `wire`, a view of a node without a quorum, if that view is the newest. An
  equal revision does not move the end of the mode, because such a node's clock can stand still.
  """
  @spec note(State.t(), String.t(), map()) :: State.t()
  def note(%{admission: %{last_known_mode: known}} = circuit, cluster_id, wire) do
    with true <- circuit.cluster_id in [nil, cluster_id] and known.cluster_id in [nil, cluster_id],
         nil <- wire["error"],
         view = View.parse(wire),
         true <- view.revision > (known.revision || circuit.view.revision) do
      known = %{known | cluster_id: cluster_id, revision: view.revision, mode: mode(view, wire)}
      put_in(circuit.admission.last_known_mode, known)
    else
      _ -> circuit
    end
  end

  @doc "The last known mode, if it decides about the calls now."
  @spec in_effect(State.t()) :: map() | nil
  def in_effect(%{admission: %{last_known_mode: known}}), do: if(known.obeyed, do: known.mode)

  @doc "A wait for a view is over, or all nodes were asked, so the last known mode decides."
  @spec end_wait(State.t()) :: State.t()
  def end_wait(circuit), do: update_in(circuit.admission.last_known_mode, &stop_waiting/1)

  defp stop_waiting(known), do: obey(%{known | awaited_until: nil})

  @doc "Lets the last known mode decide, because the client has found no node with a quorum."
  @spec obey(t()) :: t()
  def obey(known), do: %{known | obeyed: known.revision != nil}

  @doc "Forgets the last known mode after a view with a quorum, unless that view is older."
  @spec forget(State.t()) :: State.t()
  def forget(%{admission: %{last_known_mode: known}} = circuit)
      when known.cluster_id == circuit.cluster_id and known.revision != nil and
             circuit.view.revision < known.revision,
      do: circuit

  def forget(circuit), do: put_in(circuit.admission.last_known_mode, %__MODULE__{})

  @spec advance(t()) :: t()
  def advance(known) do
    known = if Clock.passed?(known.awaited_until), do: stop_waiting(known), else: known
    if Clock.passed?(known.mode[:until]), do: %{known | mode: nil}, else: known
  end

  @spec deadlines(t()) :: [Clock.deadline()]
  def deadlines(known), do: [known.awaited_until, known.mode[:until]]

  defp mode(%{mode: nil}, _wire), do: nil

  defp mode(view, wire) do
    view
    |> Map.take([:admit, :reason, :retry_at])
    |> Map.merge(%{until: view.mode.until, state: Status.state(wire["state"])})
  end
end
