defmodule Brama.API.Call do
  @moduledoc false
  # The part of a guarded call that runs in the calling process. Successes and repeated failures of
  # a closed circuit, and rejections of an open one, send no message. All else asks the circuit's
  # process.

  alias Brama.{ConnectionManager, Decorator, Outcome, Permit, Status}
  alias Brama.API.{Deadline, Producer, Steps}
  alias Brama.Admission.{Callers, Events, Gate, Load}
  alias Brama.Admission.Recorder.Repeats
  alias Brama.Base.{CallOptions, Clock, Name, Stalls, Telemetry}
  alias Brama.Outcome.{Classifier, Lazy, Response, Unseen}
  alias Brama.Session.Circuit

  @spec run(Brama.id(), (-> term()), keyword()) :: term()
  def run(identifier, fun, opts), do: run(identifier, fun, opts, opts[:stream_timeout] != nil)

  @doc "`stream?` says that the program has declared the call to be a stream."
  @spec run(Brama.id(), (-> term()), keyword(), boolean()) :: term()
  def run(identifier, fun, opts, stream?) do
    asked = Clock.precise()

    case acquire(identifier, opts, if(stream?, do: :stream, else: :call), asked) do
      {:ok, permit} -> guard(permit, fun, opts[:error_handler], stream?)
      {:error, status} -> fall_back(opts[:fallback], status, {identifier, opts, asked})
    end
  end

  defp fall_back(fallback, status, _call) when fallback in [nil, false], do: {:error, status}

  # A fallback that fails can cancel a probe, as the rejection itself would.
  defp fall_back(fallback, %{state: :half_open} = status, call) do
    rejected_at = Clock.now()

    try do
      tap(fallback.(status), &if(error?(&1), do: fallback_failed(call, rejected_at)))
    catch
      kind, cause ->
        fallback_failed(call, rejected_at)
        :erlang.raise(kind, cause, __STACKTRACE__)
    end
  end

  defp fall_back(fallback, status, _call), do: fallback.(status)

  defp fallback_failed({identifier, opts, asked}, rejected_at) do
    with %Gate{} = gate <- Gate.lookup(Name.new(identifier, opts)) do
      request = request(permit(gate, opts, asked), :call)
      Circuit.call(gate.pid, {:fallback_failed, request, rejected_at}, :ok)
    end
  end

  defp guard(%{options: options} = permit, fun, own_handler, stream?) do
    error_handler = own_handler || (&Decorator.default_error_handler/1)
    cell = Callers.enter(permit)

    try do
      ending =
        if stream?,
          do: Producer.run(fun, options[:timeout], options[:stream_timeout]),
          else: Deadline.run(fun, options[:timeout])

      case ending do
        {:ok, result} -> {result, of_result(result, error_handler, permit)}
        :timeout -> {{:error, :timeout}, timed_out()}
      end
    catch
      kind, cause ->
        Callers.leave(cell)
        finish(permit, raised(permit, kind, cause, __STACKTRACE__))
        :erlang.raise(kind, cause, __STACKTRACE__)
    else
      {result, outcome} ->
        Callers.leave(cell)
        part = Lazy.part(result)

        if Lazy.stream?(part, stream?) and undecided?(result, outcome, error_handler) do
          if not stream?, do: Load.withdraw_timeout(permit)
          follow(permit, result, outcome)
        else
          finish(permit, outcome)
          if not stream?, do: Unseen.check(part, permit.gate.status)
          result
        end
    end
  end

  defp timed_out, do: Classifier.of_verdict({:failure, :timeout, class: :timeout})

  # An error response is judged by its headers. The built-in handlers do not know a bare stream.
  defp undecided?(result, outcome, handler) do
    match?(%{kind: :successes, client_error_status: nil}, outcome) or
      (built_in?(handler) and handler.(result) == :ignore)
  end

  # Lets the call go on until the stream in its result ends.
  defp follow(permit, result, outcome) do
    if key = Circuit.call(permit.gate.pid, {:await_reader, request(permit, :call), outcome}, nil) do
      permit = detach(%{permit | monitor: key})
      success = if outcome.kind == :successes, do: outcome, else: Classifier.of_verdict(:success)
      steps = Steps.first(Lazy.part(result))
      Lazy.replace(result, Steps.stream(steps, &on_stream(&1, permit, success)))
    else
      tap(result, fn _ -> finish(permit, outcome) end)
    end
  end

  # The circuit counts only the first end of a call, so nothing counts after an error event.
  defp on_stream(:begin, permit, _success),
    do: Circuit.call(permit.gate.pid, {:read, permit.monitor, Callers.lineage()}, :ok)

  defp on_stream({:item, {:error, _} = event}, permit, _success),
    do: release(permit, Decorator.default_error_handler(event))

  defp on_stream({:item, _item}, permit, _success), do: tell_item(permit)
  defp on_stream(:end, permit, success), do: finish(permit, success)

  defp on_stream({:raised, _, %Brama.Error{reason: "TIMEOUT"}, _}, permit, _success),
    do: finish(permit, timed_out())

  defp on_stream({:raised, _, %Brama.Error{reason: "STREAM_ENDED"}, _}, permit, _success),
    do: release(permit, :ignore)

  defp on_stream({:raised, kind, cause, stacktrace}, permit, _success),
    do: finish(permit, raised(permit, kind, cause, stacktrace))

  # Prepares a call that can get items, and can end in another process.
  defp detach(permit), do: %{permit | items: :atomics.new(1, []), span: Telemetry.span()}

  @spec item(Permit.t()) :: :ok
  def item(permit) do
    Load.withdraw_timeout(permit)
    tell_item(permit)
  end

  defp tell_item(%{gate: gate, items: items} = permit) do
    if :atomics.get(items, 1) == 1 or
         Circuit.call(gate.pid, {:item, permit.monitor, gate.down}, false),
       do: :ok,
       else: :atomics.put(items, 1, 1)
  end

  defp of_result(result, handler, permit) do
    if Unseen.query?(result) and built_in?(handler),
      do: %Outcome{kind: :ignored, unrun: true},
      else: outcome(verdict(result, handler, permit), permit, not built_in?(handler))
  end

  defp built_in?(handler),
    do: handler in [&Decorator.default_error_handler/1, &Brama.HTTP.error_handler/1]

  # The default handler ignores results that it does not know. If it did so for a probe, a healthy
  # dependency would never close its circuit.
  defp verdict(result, handler, permit) do
    verdict = unstated(handler.(result), result)

    if verdict == :ignore and permit.expires != nil and
         built_in?(handler) and
         not error?(result),
       do: :success,
       else: verdict
  end

  # A handler that only passes on the text of an error states no reason.
  defp unstated({:failure, text}, result), do: unstated({:failure, text, []}, result)

  defp unstated({:failure, text, opts}, result) when is_binary(text) and is_tuple(result),
    do: {:failure, text, if(text in Tuple.to_list(result), do: [stated: false], else: []) ++ opts}

  defp unstated(verdict, _result), do: verdict

  # A rate limiter says `:deny`, a pool `:full` and a fuse `:blown`, without calling the dependency.
  defp error?(result) when tuple_size(result) > 0,
    do: elem(result, 0) in [:error, :exit, :EXIT, :deny]

  defp error?(result),
    do: result in [:error, :timeout, :ignore, :full, :blown] or is_exception(result)

  @spec acquire(Brama.id(), keyword()) :: {:ok, Permit.t()} | {:error, Status.t()}
  def acquire(identifier, opts) do
    with {:ok, permit} <- acquire(identifier, opts, :acquire, Clock.precise()),
         do: {:ok, detach(permit)}
  end

  defp acquire(identifier, opts, via, asked) do
    name = Name.new(identifier, opts)
    gate = Gate.fetch(name)

    if gate && not begins_to_follow?(gate, opts) do
      admit(permit(gate, opts, asked), take_permit(name), via)
    else
      case ConnectionManager.start_circuit(identifier, opts, :call) do
        {:error, error} -> raise error
        {:running, pid, backup} -> Circuit.call(pid, {:follow, backup}, :ok)
        _ -> :ok
      end

      with {:ok, permit} <- acquire(identifier, opts, via, asked),
           do: {:ok, %{permit | started: Clock.precise()}}
    end
  end

  # The first use of a circuit can have come without its policy.
  defp begins_to_follow?(gate, opts) when opts == [] or gate.follows == true, do: false

  defp begins_to_follow?(gate, opts) do
    opts[:follow_deployment] == true or
      (gate.follows == nil and ConnectionManager.follows_by_default?(opts))
  end

  @spec available?(Name.t()) :: boolean()
  def available?(name) do
    with %Gate{} = gate <- Gate.fetch(name),
         {:ok, permit} <-
           admit(permit(gate, [], Clock.precise()), take_permit(name), :available) do
      Callers.hold(name, permit)
      true
    else
      _ -> false
    end
  end

  @doc "Ends the call that `available?/1` has admitted, or else reports one of the current epoch."
  @spec report(Name.t(), Outcome.verdict()) :: :ok | {:error, :not_found}
  def report(name, verdict) do
    case {Gate.fetch(name), take_permit(name)} do
      {nil, _} ->
        {:error, :not_found}

      {%Gate{pid: pid} = gate, %Permit{gate: %Gate{pid: pid}} = permit} ->
        state(renew(permit, gate), verdict)

      {gate, _} ->
        state(%Permit{gate: gate, options: gate.options}, verdict)
    end
  end

  defp state(permit, verdict), do: finish(permit, outcome(verdict, permit, true))

  # Programs call `available?/1` without a report, so an old permit can belong to another call. That
  # must not keep this one from counting in a circuit that is closed again.
  defp renew(%Permit{monitor: nil, nested: false} = permit, %Gate{admit: :all} = gate)
       when permit.epoch != gate.epoch,
       do: %{permit | gate: gate, epoch: gate.epoch, slow_at: nil}

  defp renew(permit, _gate), do: permit

  @spec release(Permit.t(), Outcome.verdict()) :: :ok
  def release(permit, verdict), do: finish(permit, outcome(verdict, permit, false))

  defp outcome(:success, _permit, _explicit?), do: %Outcome{kind: :successes}

  defp outcome(verdict, %{gate: gate} = permit, explicit?) do
    Repeats.outcome(permit, {verdict, explicit?}, fn ->
      # Only an adaptive circuit has slots.
      verdict
      |> Response.for_circuit(gate.slot != nil, gate.status_rules)
      |> Classifier.of_verdict(permit.options)
      |> Map.replace!(:explicit, explicit?)
    end)
  end

  defp raised(permit, kind, cause, stacktrace) do
    error = Exception.normalize(kind, cause, stacktrace)
    classify = fn -> Classifier.of_raise(kind, error, permit.options) end
    Repeats.outcome(permit, {:raised, kind, error}, classify)
  end

  defp finish(%{gate: gate, monitor: monitor, span: span} = permit, outcome) do
    if monitor == nil, do: Load.finish(permit, outcome)
    outcome = Load.timed(outcome, permit)
    events = count(permit, outcome) || tell_circuit(gate, %{permit | gate: nil}, outcome)
    Telemetry.execute(events, span)
  end

  # Counts the outcome without a message and returns its events, or `nil` if the circuit needs it.
  defp count(
         %{monitor: nil, nested: false, gate: %{admit: :all} = gate, started: started} = permit,
         %{kind: kind, metadata: metadata, client_error_status: nil} = outcome
       )
       when map_size(metadata) == 0 do
    case not Clock.passed?(permit.slow_at) and kind do
      :successes ->
        if time = Gate.count_success(gate), do: Events.success(gate.status, time, started)

      :failures ->
        if status = Repeats.count(permit, outcome),
          do:
            Events.publish(:failure, status, status.state) ++
              [Events.call_stop(status, :failure, started)]

      :ignored ->
        Gate.count(gate, :ignored)
        [Events.call_stop(gate.status, :ignored, started)]

      _slow ->
        nil
    end
  end

  defp count(_permit, _outcome), do: nil

  defp tell_circuit(gate, permit, outcome) do
    case Circuit.call(gate.pid, {:release, permit, outcome}, :gone) do
      :needs_text ->
        tell_circuit(gate, permit, Outcome.prepare(outcome))

      :gone ->
        if Gate.forgotten?(gate), do: tell_successor(gate.status, permit, outcome), else: []

      events ->
        events
    end
  end

  # The VM has forgotten the circuit just as this call began. Its outcome counts in the totals.
  defp tell_successor(%{identifier: identifier, scope: scope}, permit, outcome) do
    {_how, pid, _backup} = ConnectionManager.start_circuit(identifier, [scope: scope], :call)
    permit = %Permit{epoch: {nil, 0, :none}, asked_at: permit.asked_at, started: permit.started}
    Circuit.call(pid, {:release, permit, Outcome.prepare(outcome)}, [])
  catch
    # The application has stopped.
    :exit, _ -> []
  end

  @doc "Drops what `available?/1` has left in this process."
  @spec forget(Name.t()) :: :ok
  def forget(name), do: name |> take_permit() |> cancel()

  defp take_permit(name), do: Callers.hold(name, nil)

  defp cancel(%Permit{monitor: monitor} = permit) when monitor != nil,
    do: release(permit, :ignore)

  defp cancel(%Permit{} = permit), do: Load.finish(permit, nil)
  defp cancel(_), do: :ok

  defp permit(gate, opts, asked) do
    %{admit: admit, epoch: epoch, options: options, slot: slot, slow_ms: slow_ms} = gate
    now = Clock.to_ms(asked)

    %Permit{
      gate: gate,
      epoch: epoch,
      asked_at: now,
      started: asked,
      slot_owner: slot && Callers.slot_owner(gate, Callers.lineage()),
      slow_at: slow_ms && now + slow_ms,
      fallback: admit != :all and is_function(opts[:fallback]),
      options: CallOptions.merge(options, opts)
    }
  end

  # For a stream, `timeout` stands for the limit of its first item. Any number is less than `nil`.
  defp admit(%{options: options} = permit, held, :stream) do
    first = min(options[:timeout], options[:stream_timeout])
    admit(%{permit | options: Map.put(options, :timeout, first)}, held, :call)
  end

  # A process that has a probe and asks again keeps it.
  defp admit(%{gate: gate} = permit, %Permit{expires: expires} = probe, via)
       when expires != nil do
    if {probe.gate.pid, probe.epoch} == {gate.pid, gate.epoch} and gate.admit != :none and
         not Clock.passed?(expires) do
      Circuit.call(gate.pid, {:adopt, probe.monitor, request(permit, via)}, :ok)
      {:ok, %{probe | options: permit.options}}
    else
      cancel(probe)
      admit(permit, nil, via)
    end
  end

  # The process holds a slot from `available?/1`. This call replaces the call that was announced.
  defp admit(permit, %Permit{slot: {_, _}} = held, via) do
    cancel(held)
    admit(%{permit | paid: via != :available}, nil, via)
  end

  defp admit(%{gate: gate} = permit, _held, via) do
    with {:error, status} <- decide(gate, permit, via) do
      Telemetry.execute([Events.rejection(status)])
      {:error, status}
    end
  end

  # The fast path. The gate has a cached result of the list in `Brama.Admission.Decide`.
  defp decide(gate, permit, via) do
    %{admit: admit, probing: probing?, throttled: throttled?, pause: pause, slot: slot} = gate
    final? = not (probing? or throttled?) and pause == Stalls.last_pause(permit.asked_at)

    cond do
      final? and admit == :all and not Gate.tracks?(gate, via) ->
        {:ok, Load.begin(permit, slot)}

      final? and admit == :none and not Clock.passed?(min(gate.retry_at, gate.counts_at)) ->
        Gate.reject(gate, gate.retry_at && max(Clock.left(gate.retry_at), 1))

      true ->
        Circuit.call(gate.pid, {:admit, request(permit, via)}, {:ok, permit})
    end
  end

  defp request(permit, via) do
    lineage = Callers.lineage()
    %{via: via, permit: %{permit | gate: nil}, lineage: lineage, starter: Callers.starter()}
  end
end
