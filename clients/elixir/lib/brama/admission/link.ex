defmodule Brama.Admission.Link do
  @moduledoc false
  # What a circuit needs from the part of the client that talks to the cluster. The circuit's
  # process calls these functions, so none of them may wait. Durations are in milliseconds.

  alias Brama.Base.Name

  @doc """
  What the session knows about the cluster:

    * `:id`: the cluster's id, or `nil` before its first answer.
    * `:offline`: whether this VM has lost the cluster, and decides alone.
    * `:down`: whether all nodes refuse connections.
    * `:sessions`: the ids under which this VM has lately reported. A suspension names one of them.
    * `:max_share`: the largest share of its calls, from 0 to 1, that this client may sample.
    * `:extra_wait`: the time that a busy node adds to the client's timeouts for the cluster.
  """
  @callback get(:id | :offline | :down | :sessions | :max_share | :extra_wait) :: term()

  @doc "Whether the client is in touch with a node without a quorum."
  @callback can_learn_modes?() :: boolean()

  @doc "The time between two regular reports."
  @callback report_interval() :: pos_integer()

  @doc "A call waits this long for a view, so the node search must give up on silent nodes sooner."
  @callback need_view_within(non_neg_integer()) :: term()

  @doc "Asks for an early report of the calling circuit. A node may delay one that is not urgent."
  @callback report_due(urgent? :: boolean()) :: term()

  @doc "The cluster wants a regular report at least once in the given time."
  @callback limit_report_interval(pos_integer()) :: term()

  @doc "Asks for a permit until the deadline. The calling circuit then gets `{:permit, answer}`."
  @callback request_permit(Name.t(), id :: String.t(), until :: integer()) :: term()

  @doc "The circuit has dropped this number of outcomes, because too many waited for a report."
  @callback count_dropped(pos_integer()) :: term()

  @doc "The cluster has refused to create the circuit, with this message."
  @callback note_error(String.t()) :: term()
end
