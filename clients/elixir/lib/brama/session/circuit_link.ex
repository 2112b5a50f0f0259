defmodule Brama.Session.CircuitLink do
  @moduledoc false
  # Connects the decisions about a circuit to the processes of the session.
  @behaviour Brama.Admission.Link

  alias Brama.Session.{Cluster, NodeSearch, Reporter, Requester}
  alias Brama.Transport.Nodes

  @impl true
  def get(key) when key in [:down, :extra_wait], do: Nodes.get(key)
  def get(key), do: Cluster.get(key)

  @impl true
  def can_learn_modes?, do: NodeSearch.can_learn_modes?()

  @impl true
  def report_interval, do: Cluster.report_interval()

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
