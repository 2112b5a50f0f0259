defmodule Brama.Admission.HeardMode do
  @moduledoc false
  # Remembers the mode that nodes without a quorum have told. See "Heard modes" in
  # docs/internals/mechanisms.md.
  #
  # The fields:
  #   - `revision`: that of their newest view, or `nil` if the circuit's own view is newer.
  #   - `obeyed`: the client has found no quorum. `mode` then applies, and `nil` lifts the view's.
  #   - `awaited_until`: the calls of a circuit that begins offline wait so long for a mode.

  alias Brama.Status
  alias Brama.Admission.View
  alias Brama.Base.Clock

  defstruct [:cluster_id, :revision, :mode, :awaited_until, obeyed: false]

  @type t :: %__MODULE__{}

  @doc """
  Takes the view `wire`, if it is the newest. An equal revision does not move the end of the mode,
  because the clock of such a node can stand still.
  """
  @spec hear(t(), String.t(), map(), View.t()) :: t()
  def hear(heard, cluster_id, wire, own) do
    view = View.parse(wire)

    if heard.cluster_id in [nil, cluster_id] and view.revision > (heard.revision || own.revision),
      do: %{heard | cluster_id: cluster_id, revision: view.revision, mode: mode(view, wire)},
      else: heard
  end

  @doc "Lets the heard mode decide, because the client has found no node with a quorum."
  @spec obey(t()) :: t()
  def obey(heard), do: %{heard | obeyed: heard.revision != nil}

  @doc "Ends the wait for the nodes, so the heard mode decides."
  @spec surveyed(t()) :: t()
  def surveyed(heard), do: obey(%{heard | awaited_until: nil})

  @doc "Forgets the heard mode for a view with a quorum, unless that view is older."
  @spec replace(t(), String.t(), View.t()) :: t()
  def replace(%{cluster_id: id, revision: known} = heard, id, view)
      when known != nil and view.revision < known,
      do: heard

  def replace(_heard, _cluster_id, _view), do: %__MODULE__{}

  @spec advance(t()) :: t()
  def advance(heard) do
    heard = if Clock.passed?(heard.awaited_until), do: surveyed(heard), else: heard
    if Clock.passed?(heard.mode[:until]), do: %{heard | mode: nil}, else: heard
  end

  @spec deadlines(t()) :: [Clock.deadline()]
  def deadlines(heard), do: [heard.awaited_until, heard.mode[:until]]

  defp mode(%{mode: nil}, _wire), do: nil

  defp mode(view, wire) do
    view
    |> Map.take([:admit, :reason, :retry_at])
    |> Map.merge(%{until: view.mode.until, state: Status.state(wire["state"])})
  end
end
