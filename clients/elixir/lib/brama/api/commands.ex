defmodule Brama.API.Commands do
  @moduledoc false
  # The functions of `Brama` that wait for the cluster. They run in the calling process.
  #
  # A command follows the outcomes that this VM has reported before. When it returns, the circuit
  # has the view with its effect.

  alias Brama.{ConnectionManager, Error, Log, Policy, Status}
  alias Brama.API.Call
  alias Brama.Admission.Gate
  alias Brama.Base.{Clock, Name, Settings, Text}
  alias Brama.Session.{Circuit, Cluster, Feed, Requester, Runtime}
  alias Brama.Transport.{Nodes, Requests}

  @not_found {:error, :not_found}
  @switches %{
    open: {:circuit_opened, "Manually opened"},
    close: {:circuit_closed, "Manually closed"},
    reset: {:circuit_reset, "Manually reset"}
  }

  @spec register(Brama.id(), keyword()) ::
          {:ok, Status.t()} | {:error, :already_registered | Error.t()}
  def register(identifier, opts) do
    with {how, pid, backup} <- ConnectionManager.start_circuit(identifier, opts, :register) do
      if how == :started or Circuit.call(pid, {:declare, backup}, :ok) == :ok do
        await(pid, :declared, Clock.deadline(Settings.get().acquire_timeout))
        Feed.await_start()
        Circuit.call(pid, :registered, {:ok, backup.status})
      else
        {:error, :already_registered}
      end
    end
  end

  @spec unregister(Name.t()) :: :ok | Brama.error()
  def unregister(name) do
    pid = ConnectionManager.whereis(name)
    Call.forget(name)

    with :ok <- change(name, pid, {"DELETE", "", nil}, :connection_unregistered, nil),
         do: Circuit.call(pid, :stop, :ok)
  end

  @spec configure(Brama.id() | nil, keyword()) :: :ok | Brama.error()
  def configure(nil, opts), do: ConnectionManager.put_defaults(opts)

  def configure(identifier, opts) do
    name = Name.new(identifier, opts)
    pid = ConnectionManager.whereis(name)

    with {:ok, changes} <- Policy.parse(opts),
         :ok <- Policy.check(opts, changes),
         :ok <- Policy.warn_if_ignored(changes),
         :ok <-
           change(name, pid, {"PATCH", "/policy", %{policy: Policy.to_wire(changes)}}, nil, nil),
         do:
           Circuit.call(pid, {:configure, changes}, if(standalone?(), do: @not_found, else: :ok))
  end

  @spec switch(Brama.id(), :open | :close | :reset, keyword()) :: :ok | Brama.error()
  def switch(identifier, action, opts) do
    name = Name.new(identifier, opts)
    pid = ConnectionManager.whereis(name)
    {event, default_reason} = @switches[action]
    reason = opts[:reason] || default_reason
    expiry = if action == :open, do: opts[:expiry] || opts[:expires_in]
    Call.forget(name)

    with {:ok, policy} <- Policy.parse(if expiry, do: [expiry: expiry], else: []) do
      body = Map.put(Policy.to_wire(policy), "reason", Text.redacted(reason))

      if standalone?(),
        do: Circuit.call(pid, {:switch, event, {body["reason"], reason}, expiry}, @not_found),
        else: change(name, pid, {"POST", "/#{action}", body}, event, {body["reason"], reason})
    end
  end

  @spec status(Name.t()) :: {:ok, Status.t()} | Brama.error()
  def status(name) do
    pid = ConnectionManager.whereis(name)
    until = Clock.deadline(Settings.get().timeout)
    await(pid, :synced, until)

    if standalone?() or
         (pid != nil and (Cluster.get(:offline) or not Circuit.call(pid, :shared?, false))),
       do: Circuit.call(pid, :status, @not_found),
       else: read(name, pid, until)
  end

  defp read({scope, identifier} = name, pid, until) do
    case Requests.request("GET", Name.path(name), nil, until) do
      {:ok, %{"circuit" => wire} = response} ->
        if behind?(Gate.lookup(name), wire), do: catch_up(name, pid, response, until)

        foreign =
          Status.new(identifier, scope, %{}, %{}) |> Status.merge(wire) |> Status.condition(wire)

        Circuit.call(pid, {:status, wire}, {:ok, foreign})

      {:error, %Error{reason: "CIRCUIT_NOT_FOUND"}} ->
        @not_found

      {:error, error} ->
        Circuit.call(pid, :status, {:error, error})
    end
  end

  defp behind?(nil, _wire), do: false

  defp behind?(%Gate{epoch: {_, generation, _}, status: status}, wire),
    do: generation != wire["generation"] or status.state != Status.state(wire["state"])

  @doc "Returns unused probes, flushes and disconnects. Counts and logs what is left."
  @spec close(non_neg_integer()) :: :ok | {:error, :timeout}
  def close(timeout) do
    result = flush(:close, timeout)

    if Supervisor.terminate_child(Brama.Supervisor, Runtime) == :ok do
      Cluster.set_offline(true)
      waiting = for {_, pid} <- Gate.circuits(), do: Circuit.call(pid, :give_up, 0)
      Cluster.give_up(Enum.sum(waiting), "the client has closed")
    end

    result
  end

  @doc "With `:close` and `:exit`, it ends when all nodes have refused once more."
  @spec flush(:flush | :close | :exit, non_neg_integer()) :: :ok | {:error, :timeout}
  def flush(kind, timeout) do
    if kind != :flush and Runtime.running?(), do: Nodes.retry()
    until = Clock.deadline(timeout)
    # All circuits are asked first, so that they share batches.
    requests =
      for {_, pid} <- Gate.circuits(), do: :gen_server.send_request(pid, {:await, kind, until})

    replies = Enum.map(requests, &:gen_server.receive_response(&1, :infinity))
    if {:reply, false} in replies, do: {:error, :timeout}, else: :ok
  end

  defp change(name, pid, request, event, reason),
    do: if(standalone?(), do: :ok, else: change_cluster(name, pid, request, event, reason))

  defp change_cluster(name, pid, {method, below, body}, event, reason) do
    until = Clock.deadline(Settings.get().timeout)
    await(pid, :synced, until)
    Circuit.call(pid, {:expect, event, reason}, :ok)

    case Requests.request(method, Name.path(name, below), body, until) do
      {:ok, response} ->
        if pid && method != "DELETE", do: catch_up(name, pid, response, until)
        # So the event of the command precedes those of the caller's next calls.
        await(pid, :announced, Clock.deadline(Settings.get().acquire_timeout))
        :ok

      {:error, %Error{reason: "CIRCUIT_NOT_FOUND"}} ->
        @not_found

      {:error, error} ->
        Log.warning("cannot change #{Name.describe(name)}: #{error.message}")
        {:error, error}
    end
  end

  # Reads the view until the node has applied what `response` shows.
  defp catch_up(name, pid, response, until) do
    name_on_wire = Name.to_wire(name)

    with {:ok, reply} <- Requester.sync(%{circuits: [%{name: name_on_wire}]}, until) do
      if reply["header"]["revision"] >= response["header"]["revision"] do
        Cluster.deliver(reply, %{name_on_wire => pid}, :sync)
      else
        Process.sleep(5)
        catch_up(name, pid, response, until)
      end
    end
  end

  defp await(pid, condition, until), do: Circuit.call(pid, {:await, condition, until}, false)
  defp standalone?, do: Settings.get().standalone
end
