defmodule Brama.ConformanceDriver do
  @moduledoc false
  # The driver for tests/conformance, whose README has the commands.

  @durations [:report_interval, :acquire_timeout, :unreachable_after, :drop_limit]
  @outcomes [:success, :failure, :ignored, :rejected]
  @options %{
    "adaptive" => :adaptive,
    "max_attempts" => :max_attempts,
    "expiry_ms" => :expiry,
    "initial_expiry_ms" => :initial_expiry,
    "max_expiry_ms" => :max_expiry
  }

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

  @spec hook([atom()], map(), map(), nil) :: term()
  def hook(_event, _measurements, %{outcome: outcome}, nil),
    do: :ets.update_counter(__MODULE__, outcome, 1, {outcome, 0})

  def hook(_event, _measurements, %{online: online}, nil),
    do: :ets.insert(__MODULE__, {{:online, System.unique_integer([:monotonic])}, online})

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

        answer = %{
          admitted: false,
          reason: status.reason_text,
          retry_after_ms: status.retry_after
        }

        {Map.put(answer, :shedding_cause, status.shedding_cause), state}
    end
  end

  defp handle("item", command, state) do
    {_owner, permit} = state.calls[command["call"]]
    {Brama.item(permit), state}
  end

  defp handle("end", command, state) do
    {{owner, permit}, state} = pop_in(state.calls[command["call"]])
    details = [class: command["class"], retry_after: command["retry_after_ms"]]

    case command["outcome"] do
      "success" ->
        Brama.release(permit, :success)

      "response" ->
        Brama.release(permit, Brama.Decorator.default_error_handler(response(command)))

      "failure" when is_map_key(command, "status") ->
        Brama.release(permit, {:failure, %{status: command["status"]}})

      "failure" ->
        Brama.release(permit, {:failure, command["reason"], details})

      "ignored" ->
        Brama.release(permit, :ignore)

      "cancelled" ->
        :ok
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

  defp run("features", _),
    do: %{
      features: [:http, :standalone, :never_fails, :ages_outcomes, :causes, :fan_out, :inside]
    }

  defp run("health", _), do: Brama.health()

  defp run("hooks", _) do
    counts = Map.new(@outcomes, &{&1, :ets.update_counter(__MODULE__, &1, 0, {&1, 0})})
    Map.put(counts, :connectivity, List.flatten(:ets.match(__MODULE__, {{:online, :_}, :"$1"})))
  end

  defp run("ready_in", command),
    do: %{ready_in_ms: Brama.ready_in(identifier(command), scope(command))}

  defp run("wait_ready", command) do
    opts = [timeout: command["timeout_ms"]] ++ scope(command)
    %{ready: Brama.wait_ready(identifier(command), opts) == :ok}
  end

  defp run("flush", _), do: Brama.flush(30_000)

  defp run("subscribe", command),
    do: Brama.subscribe([connection: identifier(command)] ++ scope(command))

  defp run("close", command),
    do: with({:error, :timeout} <- Brama.close(command["timeout_ms"]), do: :ok)

  defp run("create", command) do
    durations = for key <- @durations, ms = command["#{key}_ms"], do: {key, ms}
    choice = String.to_atom(command["on_unreachable"] || "local")

    config = [standalone: command["standalone"], on_unreachable: choice]
    # The scenarios look for the text of `error`.
    System.put_env("BRAMA_REASONS", System.get_env("BRAMA_REASONS", "text"))
    Application.put_all_env(brama: config ++ durations)
    :ets.new(__MODULE__, [:named_table, :public, :ordered_set])
    events = [[:brama, :call, :stop], [:brama, :cluster, :connectivity]]
    :telemetry.attach_many(__MODULE__, events, &__MODULE__.hook/4, nil)
    Application.ensure_all_started(:brama)
  end

  defp run("register", %{"policy" => policy} = command) do
    {named, further} = Map.split(policy, Map.keys(@options))
    opts = [policy: further] ++ for({name, value} <- named, do: {@options[name], value})

    opts =
      for(%{"follow_deployment" => follow} <- [command], do: {:follow_deployment, follow}) ++ opts

    with {:error, :already_registered} <-
           Brama.register(identifier(command), opts ++ scope(command)),
         do: :ok
  end

  defp run("status", command) do
    with {:ok, status} <- Brama.status(identifier(command), scope(command)),
         do: Map.take(status, [:state, :failure_count])
  end

  defp run("calls", command) do
    counts = :counters.new(2, [])

    calls = fn ->
      {:ok,
       for(<<letter <- command["outcomes"]>>,
         do: call(command, letter, command["nested"], counts)
       )}
    end

    if command["inside"],
      do: guard(Map.delete(command, "timeout_ms"), calls, counts),
      else: calls.()

    message = Process.delete(:message) || ""
    %{admitted: :counters.get(counts, 1), rejected: :counters.get(counts, 2), message: message}
  end

  # A stream that is halted kills its tasks.
  defp run("fan_out", %{"count" => count} = command) do
    counts = :counters.new(2, [])
    opts = [timeout: command["timeout_ms"]] ++ scope(command)

    work = fn ->
      :counters.add(counts, 1, 1)
      Process.sleep(command["takes_ms"])
    end

    call = fn _ ->
      with :ok <- Brama.call(identifier(command), work, opts), do: :counters.add(counts, 2, 1)
    end

    _ =
      1..count
      |> Task.async_stream(call, max_concurrency: count, ordered: false, timeout: :infinity)
      |> Enum.find(&(&1 != {:ok, :ok}))

    %{admitted: :counters.get(counts, 1), succeeded: :counters.get(counts, 2)}
  end

  defp call(command, letter, nested?, counts) do
    work = fn ->
      if ms = command["takes_ms"], do: Process.sleep(ms)

      cond do
        nested? && call(command, letter, false, counts) == :rejected -> {:error, "rejected"}
        letter == ?s -> {:ok, nil}
        true -> {:error, command["error"] || "failed"}
      end
    end

    guard(command, work, counts)
  end

  defp guard(command, work, counts) do
    fallback = fn status ->
      Process.put(:message, Brama.Status.message(status))
      :rejected
    end

    opts = [fallback: fallback, timeout: command["timeout_ms"]] ++ scope(command)
    result = Brama.call(identifier(command), work, opts)
    :counters.add(counts, if(result == :rejected, do: 2, else: 1), 1)
    result
  end

  defp response(command), do: {:ok, {{~c"HTTP/1.1", command["status"], ~c""}, [], ~c""}}

  defp identifier(command), do: command["name"]["identifier"]
  defp scope(command), do: [scope: command["name"]["scope"]]
end
