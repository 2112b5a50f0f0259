defmodule Brama.Session.Requester do
  @moduledoc false
  # Makes the `Sync` requests, which carry reports, registrations and requests for permits.

  alias Brama.{Error, Log}
  alias Brama.Admission.Permits
  alias Brama.Base.{Clock, Name, Settings}
  alias Brama.Session.Cluster
  alias Brama.Transport.{HTTP, Lanes, Requests}

  @sync "/v1/client/sync"

  @doc "A `SyncRequest` with these fields."
  @spec envelope(map()) :: map()
  def envelope(fields) do
    client = Map.put(Settings.get().client, :dropped_outcomes, Cluster.get(:dropped))
    common = %{client: client, cluster_id: Cluster.get(:id), with_status: true}
    common |> Map.put(:timeout_ms, Requests.attempt_timeout() - 100) |> Map.merge(fields)
  end

  @spec sync(map(), integer(), Lanes.lane()) :: HTTP.result()
  def sync(fields, until, lane \\ :commands) do
    timeout = ceil(0.9 * min(Clock.left(until) + 1, Requests.attempt_timeout()))
    request = envelope(Map.put(fields, :timeout_ms, timeout))
    log_warning(Requests.request("POST", @sync, request, until, lane))
  end

  @spec sync_once(map()) :: HTTP.result()
  def sync_once(fields) do
    request = envelope(fields)
    until = Clock.deadline(Requests.attempt_timeout())
    log_warning(Requests.attempt("POST", @sync, request, until))
  end

  defp log_warning(result) do
    with {:ok, %{"warning" => text}} when is_binary(text) <- result,
         do: Log.warning("the cluster warns: " <> text)

    result
  end

  @doc "Asks for a permit in a task, which sends `{:permit, answer}` to the calling process."
  @spec request_permit(Name.t(), String.t(), integer()) :: {:ok, pid()}
  def request_permit(name, id, until) do
    owner = self()
    {:ok, _} = Task.start_link(fn -> send(owner, {:permit, acquire(name, id, until)}) end)
  end

  @spec acquire(Name.t(), String.t(), integer()) :: Permits.answer()
  defp acquire(name, id, until) do
    case sync(%{acquire: [%{name: Name.to_wire(name), permit_id: id}]}, until, :permits) do
      {:ok, %{"permits" => [%{"answer" => %{"admitted" => true} = answer}]}} ->
        {if(answer["permit_id"] in [nil, ""], do: :admitted, else: :probe), answer["generation"]}

      {:ok, %{"permits" => [%{"answer" => %{}} = permit]}} ->
        {:refused, max(permit["pause_ms"] || 0, 20)}

      {:ok, %{"permits" => [permit]}} ->
        if permit["error"]["reason"] == "OUTCOME_UNKNOWN", do: :unknown, else: :not_applied

      {:error, %Error{maybe_applied: false}} ->
        :not_applied

      _ ->
        :unknown
    end
  end
end
