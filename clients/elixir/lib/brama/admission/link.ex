defmodule Brama.Admission.Link do
  @moduledoc false
  # What a circuit needs from the *session*, the part of the client that talks to the cluster.
  #
  # The modules that decide about calls know no network, so they reach the session only through this
  # behaviour. For example, after a failure a circuit calls `report_due/1`. The session then fetches
  # the circuit's outcomes and sends them. The circuit's process calls these functions, so none of
  # them may wait. Durations are in milliseconds.
  #
  # Terms:
  #   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
  #     and when to report them.
  #   - mode: an operator's order to reject all calls of a circuit, or to admit all.
  #   - permit: the cluster's permission for one probe.
  #   - suspension: the cluster tells this client to reject its own calls, because they fail while
  #     those of other clients succeed.
  #   - sampled call: one of a random share of calls that is reported at once. In a large fleet,
  #     only these count for failures in a row.
  #   - regular report: the report of all waiting outcomes, about once a second.
  #   - early report: a report that is sent at once, because an outcome can change a decision.

  alias Brama.Base.Name

  @doc "The id of the cluster, or `nil` before its first answer."
  @callback cluster_id() :: String.t() | nil

  @doc "Whether this VM has lost the cluster, and decides alone."
  @callback offline?() :: boolean()

  @doc "Whether all nodes refuse connections."
  @callback down?() :: boolean()

  @doc "Whether a node without a quorum would tell the mode of a new circuit."
  @callback hears_modes?() :: boolean()

  @doc "The ids under which this VM has lately sent reports. A suspension names one of them."
  @callback sessions() :: [String.t()]

  @doc "The largest share of its calls, from 0 to 1, that this client may sample."
  @callback max_share() :: number()

  @doc "The time between two regular reports."
  @callback report_interval() :: pos_integer()

  @doc "The time that a client of a large fleet adds to its timeouts. It is 0 in a small one."
  @callback extra_wait() :: non_neg_integer()

  @doc "A call waits for a view for this time, so the session must find a node that answers."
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
