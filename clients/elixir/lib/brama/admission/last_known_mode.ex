defmodule Brama.Admission.LastKnownMode do
  @moduledoc false
  # Remembers the newest mode, such as `forced_open`, that a node without a quorum has reported.
  #
  # The views of such a node can be stale, so the client ignores them. But an operator's mode rarely
  # changes, and should still apply while the cluster is down. See "Last known mode" in
  # docs/internals/mechanisms.md.
  #
  #   - `revision`: that of the newest such view, or `nil` if the circuit's own view is newer.
  #   - `obeyed`: the client has found no quorum. `mode` then applies, and `nil` lifts the view's.
  #   - `awaited_until`: the calls of a circuit that begins offline wait this long for a mode.

  alias Brama.Status
  alias Brama.Admission.View
  alias Brama.Base.Clock

  defstruct [:cluster_id, :revision, :mode, :awaited_until, obeyed: false]

  @type t :: %__MODULE__{}

  @doc """
  Takes the view `wire`, if it is the newest. An equal revision does not move the end of the mode,
  because the clock of such a node can stand still.
  """
  @spec note_mode(t(), String.t(), map(), View.t()) :: t()
  def note_mode(known, cluster_id, wire, own) do
    view = View.parse(wire)

    if known.cluster_id in [nil, cluster_id] and view.revision > (known.revision || own.revision),
      do: %{known | cluster_id: cluster_id, revision: view.revision, mode: mode(view, wire)},
      else: known
  end

  @doc "Lets the last known mode decide, because the client has found no node with a quorum."
  @spec obey(t()) :: t()
  def obey(known), do: %{known | obeyed: known.revision != nil}

  @doc "Ends the wait for the nodes, so the last known mode decides."
  @spec surveyed(t()) :: t()
  def surveyed(known), do: obey(%{known | awaited_until: nil})

  @doc "Forgets the last known mode for a view with a quorum, unless that view is older."
  @spec replace(t(), String.t(), View.t()) :: t()
  def replace(%{cluster_id: id, revision: revision} = known, id, view)
      when revision != nil and view.revision < revision,
      do: known

  def replace(_known, _cluster_id, _view), do: %__MODULE__{}

  @spec advance(t()) :: t()
  def advance(known) do
    known = if Clock.passed?(known.awaited_until), do: surveyed(known), else: known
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
