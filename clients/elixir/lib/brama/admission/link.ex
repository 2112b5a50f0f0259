defmodule Brama.Admission.Link do
  @moduledoc false
  # What a circuit needs from the session. The circuit's process calls these functions, so none of
  # them may wait. Durations are in milliseconds.

  alias Brama.Base.Name

  @doc "The id of the cluster, or `nil` before its first answer."
  @callback cluster_id() :: String.t() | nil

  @doc "Whether this VM has lost the cluster, and decides alone."
  @callback offline?() :: boolean()

  @doc "Whether all nodes refuse connections."
  @callback down?() :: boolean()

  @doc "Whether a node without a quorum would tell the mode of a new circuit."
  @callback hears_modes?() :: boolean()

  @doc "The ids of the last sessions of this VM. A suspension names one of them."
  @callback sessions() :: [String.t()]

  @doc "The largest share of calls that the cluster wants as samples."
  @callback max_share() :: number()

  @doc "The time between two regular reports."
  @callback report_interval() :: pos_integer()

  @doc "The time that each timeout gets in addition. It is 0 unless the node is crowded."
  @callback extra_wait() :: non_neg_integer()

  @doc "A call needs a view within this time."
  @callback hurry(non_neg_integer()) :: term()

  @doc "The calling circuit has outcomes or a registration for an early report."
  @callback report_due(urgent? :: boolean()) :: term()

  @doc "The interval of regular reports has this new limit."
  @callback limit_report_interval(pos_integer()) :: term()

  @doc "Asks for a permit until the deadline. The calling circuit then gets `{:permit, answer}`."
  @callback request_permit(Name.t(), id :: String.t(), until :: integer()) :: term()

  @doc "The circuit has given up so many outcomes."
  @callback count_dropped(pos_integer()) :: term()

  @doc "The cluster has refused a registration, with this message."
  @callback note_error(String.t()) :: term()
end
