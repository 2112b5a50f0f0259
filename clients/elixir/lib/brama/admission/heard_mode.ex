defmodule Brama.Admission.HeardMode do
  @moduledoc false
  # What nodes without a quorum say about the mode of a circuit, if that is newer than its view.
  #
  # Without a `revision`, they have said nothing newer. Once it is `obeyed`, `mode` replaces the
  # mode of the view, also if it is `nil`. The calls of a circuit that begins offline wait for
  # these nodes until `awaited_until`.

  alias Brama.Status
  alias Brama.Admission.View
  alias Brama.Base.Clock

  defstruct [:cluster_id, :revision, :mode, :awaited_until, obeyed: false]

  @type t :: %__MODULE__{}

  @doc "An equal revision keeps the known end, because the time of such a node can stand still."
  @spec hear(t(), String.t(), map(), View.t()) :: t()
  def hear(heard, cluster_id, wire, own) do
    view = View.parse(wire)

    if heard.cluster_id in [nil, cluster_id] and view.revision > (heard.revision || own.revision),
      do: %{heard | cluster_id: cluster_id, revision: view.revision, mode: mode(view, wire)},
      else: heard
  end

  @doc "The client has found no node with a quorum."
  @spec obey(t()) :: t()
  def obey(heard), do: %{heard | obeyed: heard.revision != nil}

  @doc "Each node has answered or failed, or the time for that is over."
  @spec surveyed(t()) :: t()
  def surveyed(heard), do: obey(%{heard | awaited_until: nil})

  @doc "A view with a quorum has come."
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
