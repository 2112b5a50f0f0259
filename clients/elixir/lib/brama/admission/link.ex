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
  #   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
  #   - suspension: the cluster tells this client to reject its own calls, because they fail while
  #     those of other clients succeed.
  #   - sampled call: in a large fleet, a client picks a random share of its calls, and reports
  #     those at once. Only these sampled calls count for failures in a row.
  #   - regular report: the report of all waiting outcomes, about once a second.
  #   - early report: a report that is sent at once, because an outcome can change a decision.
  #   - quorum: a node has a quorum while it is in touch with a majority of the nodes. Only then are
  #     its answers sure to be current.

  alias Brama.Base.Name

  @doc "The id of the cluster, or `nil` before its first answer."
  @callback cluster_id() :: String.t() | nil

  @doc "Whether this VM has lost the cluster, and decides alone."
  @callback offline?() :: boolean()

  @doc "Whether all nodes refuse connections."
  @callback down?() :: boolean()

  @doc """
  Whether the client is in touch with a node that has no quorum. Such a node cannot decide, but it
  can tell the mode of a new circuit.
  """
  @callback hears_modes?() :: boolean()

  @doc "The ids under which this VM has lately sent reports. A suspension names one of them."
  @callback sessions() :: [String.t()]

  @doc "The largest share of its calls, from 0 to 1, that this client may sample."
  @callback max_share() :: number()

  @doc "The time between two regular reports."
  @callback report_interval() :: pos_integer()

  @doc """
  The time that a client of a large fleet adds to its own timeouts for the cluster, because the
  nodes are busy. It is 0 in a small fleet.
  """
  @callback extra_wait() :: non_neg_integer()

  @doc """
  A call is waiting for a view, and gives up after the given time. The session must find a node that
  answers before then.
  """
  @callback hurry(non_neg_integer()) :: term()

  @doc """
  Asks for an early report of the calling circuit. It has outcomes to send, or must be created in
  the cluster. Unless the report is `urgent?`, the node may delay it for a moment.
  """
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
