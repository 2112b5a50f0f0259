defmodule Brama.Transport.Requests do
  @moduledoc false
  # Requests that continue on the next node after a failure, and the pauses between their attempts.

  alias Brama.{Error, Log}
  alias Brama.Base.Clock
  alias Brama.Transport.{HTTP, Lanes, Nodes}

  @attempt_timeout 2_000
  # From this `spread_ms` on, "Fleets of thousands" in docs/internals/protocol.md applies.
  @busy_spread 100
  @quiet_failures 6

  @doc "Takes the `spread_ms` of the node in use. A busy node gets more time for each attempt."
  @spec set_spread(non_neg_integer()) :: true
  def set_spread(spread),
    do: Nodes.put(extra_wait: if(spread >= @busy_spread, do: 2 * spread, else: 0))

  @doc "The milliseconds that one attempt may take."
  @spec attempt_timeout() :: pos_integer()
  def attempt_timeout, do: @attempt_timeout + Nodes.get(:extra_wait)

  @doc "Tries one node after the other until the deadline. The request must be safe to repeat."
  @spec request(String.t(), String.t(), map() | nil, integer(), Lanes.lane()) :: HTTP.result()
  def request(method, path, body, until, lane \\ :commands) do
    attempt = fn -> attempt(method, path, body, min(until, Clock.deadline(attempt_timeout()))) end

    in_lane = fn ->
      with :too_late <- Lanes.run(lane, until, attempt) do
        message = "the client is closed, or its other requests have left no time for this one"
        {:error, %Error{reason: "UNREACHABLE", message: message}}
      end
    end

    retry(in_lane, {until, lane}, 1, false)
  end

  defp retry(attempt, {until, lane} = limits, number, maybe_applied) do
    with {:error, error} <- attempt.() do
      error = %{error | maybe_applied: error.maybe_applied or maybe_applied}
      pause = pause(error, number)
      # A call does not wait for a permit while all nodes refuse connections.
      hopeless? = lane == :permits and Nodes.get(:down)

      if transient?(error) and pause < Clock.left(until) and not hopeless? do
        Process.sleep(pause)
        retry(attempt, limits, number + 1, error.maybe_applied)
      else
        {:error, error}
      end
    end
  end

  @doc "Asks the node in use once. After most failures, the next node is in use."
  @spec attempt(String.t(), String.t(), map() | nil, integer()) :: HTTP.result()
  def attempt(method, path, body, until) do
    node = Nodes.get(:node)
    short? = Clock.left(until) < @attempt_timeout
    result = HTTP.request(Nodes.at(node, until), method, path, body, until)

    with {:error, error} <- complete(result, body) do
      # An election, or the end of a short deadline, says nothing against a busy node. If all
      # its clients left it, they would overload the next one.
      excused? = error.reason == "NO_LEADER" or (short? and Clock.passed?(until))
      stays? = excused? and Nodes.get(:extra_wait) > 0 and Nodes.get(:stream_node) == node

      if (transient?(error) or error.status == 401) and not stays? and Nodes.get(:node) == node,
        do: Nodes.put(node: node + 1)

      {:error, error}
    end
  end

  defp complete({:ok, reply} = result, %{client: _} = request) do
    answered? = &(length(List.wrap(reply[&1])) == length(request[&2] || []))

    if answered?.("results", :items) and answered?.("permits", :acquire) do
      result
    else
      message = "an answer of the cluster lacks its results"
      {:error, %Error{reason: "UNREACHABLE", message: message, maybe_applied: true}}
    end
  end

  defp complete(result, _request), do: result

  @spec transient?(Error.t()) :: boolean()
  def transient?(%Error{status: status}), do: status in [nil, 408, 429] or status >= 500

  @doc "Waits after so many failed attempts in a row, and logs what is unlikely to pass by itself."
  @spec back_off(Error.t(), pos_integer()) :: :ok
  def back_off(error, failures) do
    Nodes.put(last_error: error.message)
    if failures > @quiet_failures or not transient?(error), do: Log.warning(error.message)
    Process.sleep(pause(error, failures))
  end

  defp pause(%Error{status: status}, _failures) when status in [400, 401, 403], do: 1_000

  defp pause(_error, failures) do
    nodes = Nodes.count()
    longest = min(10 * 2 ** min(div(failures, nodes), 6), 500)
    # The jitter leaves the caller's `:rand` state alone.
    if rem(failures, nodes) == 0,
      do: longest - :erlang.phash2(make_ref(), div(longest, 2)),
      else: 0
  end
end
