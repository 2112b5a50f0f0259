defmodule Brama.ConformanceDriver do
  @moduledoc false
  # The driver for tests/conformance, whose README has the commands.

  @durations [:report_interval, :acquire_timeout, :unreachable_after]

  @spec main() :: no_return()
  def main do
    {:ok, _} = Application.ensure_all_started(:elixir)

    Application.put_env(:logger, :default_handler, [config: [type: :standard_error]],
      persistent: true
    )

    Enum.reduce(IO.stream(), %{calls: %{}, events: []}, fn line, state ->
      command = JSON.decode!(line)
      {result, state} = handle(command["op"], command, state)
      IO.puts(JSON.encode!(answer(result)))
      state
    end)

    System.halt()
  end

  defp answer(:ok), do: %{}
  defp answer({:ok, _}), do: %{}
  defp answer({:error, cause}), do: %{error: inspect(cause)}
  defp answer(%{} = fields), do: fields

  # Each open call has a process, so that killing it cancels the call.
  defp handle("begin", command, state) do
    {:ok, owner} = Agent.start(fn -> Brama.acquire(identifier(command), scope(command)) end)

    case Agent.get(owner, & &1) do
      {:ok, permit} ->
        {%{admitted: true}, put_in(state.calls[command["call"]], {owner, permit})}

      {:error, status} ->
        Agent.stop(owner)
        {%{admitted: false, reason: status.reason, retry_after_ms: status.retry_after}, state}
    end
  end

  defp handle("end", command, state) do
    {{owner, permit}, state} = pop_in(state.calls[command["call"]])
    details = [class: command["class"], retry_after: command["retry_after_ms"]]

    case command["outcome"] do
      "success" -> Brama.release(permit, :success)
      "failure" -> Brama.release(permit, {:failure, command["reason"], details})
      "ignored" -> Brama.release(permit, :ignore)
      "cancelled" -> :ok
    end

    {Agent.stop(owner, :shutdown), state}
  end

  defp handle("events", command, state) do
    receive do
      {:brama_event, event} ->
        handle("events", command, %{state | events: [event.event | state.events]})
    after
      0 -> {%{events: Enum.reverse(state.events)}, state}
    end
  end

  defp handle(op, command, state), do: {run(op, command), state}

  defp run("features", _), do: %{features: [:http, :standalone, :never_fails, :ages_outcomes]}
  defp run("flush", _), do: Brama.flush(30_000)

  defp run("subscribe", command),
    do: Brama.subscribe([connection: identifier(command)] ++ scope(command))

  defp run("close", command),
    do: with({:error, :timeout} <- Brama.close(command["timeout_ms"]), do: :ok)

  defp run("create", command) do
    durations = for key <- @durations, ms = command["#{key}_ms"], do: {key, ms}
    choice = String.to_atom(command["on_unreachable"] || "local")

    Application.put_all_env(
      brama: [standalone: command["standalone"] == true, on_unreachable: choice] ++ durations
    )

    Application.ensure_all_started(:brama)
  end

  defp run("register", %{"policy" => policy} = command) do
    opts =
      Enum.filter(
        [max_attempts: policy["max_attempts"], expiry: policy["expiry_ms"]],
        &elem(&1, 1)
      )

    with {:error, :already_registered} <-
           Brama.register(identifier(command), opts ++ scope(command)),
         do: :ok
  end

  defp run("status", command) do
    with {:ok, status} <- Brama.status(identifier(command), scope(command)),
         do: Map.take(status, [:state, :failure_count])
  end

  defp run("calls", command) do
    opts = [fallback: fn _ -> :rejected end] ++ scope(command)
    results = %{?s => {:ok, nil}, ?f => {:error, command["error"] || "failed"}}
    letters = to_charlist(command["outcomes"])

    rejected =
      Enum.count(
        letters,
        &(Brama.call(identifier(command), fn -> results[&1] end, opts) == :rejected)
      )

    %{admitted: length(letters) - rejected, rejected: rejected}
  end

  defp identifier(command), do: command["name"]["identifier"]
  defp scope(command), do: [scope: command["name"]["scope"]]
end
