defmodule Brama.Session.CircuitLink do
  @moduledoc false
  # Connects the decisions about a circuit to the processes of the session.
  @behaviour Brama.Admission.Link

  alias Brama.Session.{Cluster, NodeSearch, Reporter, Requester}
  alias Brama.Transport.Nodes

  @impl true
  def cluster_id, do: Cluster.get(:id)

  @impl true
  def offline?, do: Cluster.get(:offline)

  @impl true
  def down?, do: Nodes.get(:down)

  @impl true
  def can_learn_modes?, do: NodeSearch.can_learn_modes?()

  @impl true
  def sessions, do: Cluster.get(:sessions)

  @impl true
  def max_share, do: Cluster.get(:max_share)

  @impl true
  def report_interval, do: Cluster.report_interval()

  @impl true
  def extra_wait, do: Nodes.get(:extra_wait)

  @impl true
  def need_view_within(wait), do: NodeSearch.need_view_within(wait)

  @impl true
  def report_due(urgent?), do: Reporter.due(self(), urgent?)

  @impl true
  def limit_report_interval(limit), do: Reporter.reschedule(limit)

  @impl true
  def request_permit(name, id, until), do: Requester.request_permit(name, id, until)

  @impl true
  def count_dropped(count), do: Cluster.count_dropped(count)

  @impl true
  def note_error(message), do: Nodes.put(last_error: message)
end
