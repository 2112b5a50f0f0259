defmodule Brama.Admission.HeardMode do
  @moduledoc false
  # Remembers the mode of a circuit that nodes without a quorum have told.
  #
  # A *mode* is an operator's order to reject all calls of a circuit (`forced_open`), or to admit
  # all. A client normally learns it from a *view*, the message in which a node says what to do with
  # a circuit. A node has a *quorum* while it is in touch with a majority of the nodes. The client
  # ignores the views of a node without a quorum, because those views can be out of date. But an old
  # order is better than none, so the client remembers the mode of such a view: the *heard mode*.
  #
  # For example, an operator forces a circuit open for an hour, and then two of the three nodes
  # fail. A VM that starts now gets no valid view, and would call the dependency. The third node
  # still tells the mode, so the client rejects calls for the rest of the hour.
  #
  # The client obeys a heard mode only if it finds no quorum: each node has answered without one or
  # has failed, a call's wait for a view has run out, or the client is offline. Each view has a
  # *revision*, a number that rises with each change in the cluster. So the view with the higher
  # revision is newer. A newer view without a mode lifts the known mode.
  #
  # The fields:
  #   - `cluster_id`: the cluster of the nodes without a quorum.
  #   - `revision`: that of their newest view, or `nil` if none is newer than the circuit's own
  #     view.
  #   - `mode`: the mode in that view, or `nil` if it has none.
  #   - `obeyed`: the client has found no quorum. `mode` then replaces the mode of the circuit's own
  #     view, and `nil` lifts it.
  #   - `awaited_until`: a circuit can be first used while the client is offline. Its calls then
  #     wait until this time for a node to tell a mode.
  #
  # See "Modes without a quorum" in docs/internals/protocol.md.

  alias Brama.Status
  alias Brama.Admission.View
  alias Brama.Base.Clock

  defstruct [:cluster_id, :revision, :mode, :awaited_until, obeyed: false]

  @type t :: %__MODULE__{}

  @doc """
  Takes the view `wire` of a node without a quorum, if it is the newest so far. `own` is the
  circuit's current view. A view with an equal revision does not move the known end of the mode,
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

  @doc """
  Ends the wait for the nodes, because each has answered or failed, or the time is over. The heard
  mode then decides.
  """
  @spec surveyed(t()) :: t()
  def surveyed(heard), do: obey(%{heard | awaited_until: nil})

  @doc "Forgets the heard mode for a view with a quorum, unless that view is older."
  @spec replace(t(), String.t(), View.t()) :: t()
  def replace(%{cluster_id: id, revision: known} = heard, id, view)
      when known != nil and view.revision < known,
      do: heard

  def replace(_heard, _cluster_id, _view), do: %__MODULE__{}

  @doc "Applies the deadlines that have passed."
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
