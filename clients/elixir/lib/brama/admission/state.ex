defmodule Brama.Admission.State do
  @moduledoc false
  # The state of a circuit's process: all that this VM knows about the circuit, and who decides
  # about its calls. See "Gates and views" and "Offline breaker" in docs/internals/protocol.md.
  #
  # `decision/1` says how calls are decided now. The functions after it handle the passing of time,
  # the messages of the cluster, and the offline breaker.

  alias Brama.{Log, Policy, Status}
  alias Brama.Admission.{Backup, ClassRules, Decide, Events, Gate, LastKnownMode, Load}
  alias Brama.Admission.{OfflineBreaker, Permits, Reasons, Recorder, Registration, Running}
  alias Brama.Admission.{Throttle, View}
  alias Brama.Admission.Gate.Publisher
  alias Brama.Admission.Recorder.{ConsecutiveFailures, OfflineRecorder, ReportBuffer}
  alias Brama.Base.{Clock, Name, Settings, Stalls}
  alias Brama.Outcome.Reason

  # A map of more than 32 keys is much slower, and this struct has reached that number.
  defstruct [
    :name,
    :gate,
    :status,
    # The policy that the program has declared, and the default options of its calls.
    :policy,
    :options,
    # A `Brama.Admission.Link`.
    :link,
    :cluster_id,
    # The tag of the view, if a stream has sent it.
    :stream_tag,
    # The offline breaker, or `nil` while the view decides.
    :breaker,
    # Why the offline breaker decides: `:standalone`, `:offline`, `:suspended`, `:missing` without a
    # view, `:hold` after an overdue one, or `:unanswered` for the requests for permits.
    :local,
    # The last suspension as the cluster has sent it, so that none is obeyed twice.
    :suspension,
    # Until when calls wait for a registration, and until when none follows a refused one.
    :registering_until,
    :refused_until,
    # The `Brama.Error` of an invalid registration.
    :refusal,
    # The last pause of the VM, and until when calls wait for a view from after it.
    :pause,
    :stale_until,
    # The type of the event for whose delivery a command waits.
    :expected,
    # The time of the last outcome or command. The cleanup of idle circuits goes by it.
    :active_at,
    # A `Brama.Admission.Recorder`.
    :reports,
    # A `Brama.Admission.Decide`.
    :admission,
    running: %Running{},
    registration: %Registration{},
    # The option `follow_deployment`. If that is not set, `:by_default` or `nil`.
    follows: nil,
    view: %View{},
    reasons: [],
    # The revision of the last view in which the circuit existed.
    seen: 0,
    offline: false,
    # Whether a stream sends the views of this circuit.
    watched: false,
    # Somebody has removed the circuit on purpose, so a call must not register it again.
    unregistered: false,
    # The program has called `Brama.register/2`, and not only a guarded function.
    declared: false,
    # Requests to the circuit's process that wait for a condition, such as the end of a flush.
    parked: []
  ]

  @type t :: %__MODULE__{}

  @typedoc "What has brought a view: the answer to a report, a stream, or a poll."
  @type source :: :sync | :watch | :poll

  # The milliseconds after a refused registration until the next attempt.
  @refusal_pause 10_000

  # The codes INVALID_ARGUMENT and FAILED_PRECONDITION of gRPC.
  @invalid [3, 9]

  @spec new(Backup.t(), module()) :: t()
  def new(backup, link) do
    circuit = %__MODULE__{name: backup.name, link: link, gate: Gate.new(), active_at: Clock.now()}
    circuit = %{circuit | reports: Recorder.new(), admission: Decide.new()}
    circuit = Registration.declare(%{circuit | pause: Stalls.last_pause()}, backup)

    if Settings.get().standalone,
      do: decide_locally(%{circuit | breaker: backup.breaker}, :standalone),
      else:
        %{circuit | cluster_id: link.get(:id)}
        |> set_offline(link.get(:offline))
        |> LastKnownMode.await()
  end

  @spec backup(t()) :: Backup.t()
  def backup(circuit) do
    backup =
      struct!(Backup, Map.take(circuit, ~w(name status policy follows options declared breaker)a))

    if circuit.local == :standalone, do: backup, else: %{backup | breaker: nil}
  end

  @doc """
  The *epoch* names the cluster, its generation, and that of the offline breaker. A call remembers
  the epoch of its admission, so that a late outcome cannot change a newer state.
  """
  @spec epoch(t()) :: tuple()
  def epoch(circuit),
    do:
      {circuit.cluster_id, circuit.view.generation, circuit.breaker && circuit.breaker.generation}

  @doc """
  What applies to calls now. `:share` admits a part, and `:local_probe` is a half-open offline
  breaker. With `:hold`, `:stale` and `:missing`, calls wait. The comments have the numbers of the
  checks in `Brama.Admission.Decide`.
  """
  @spec decision(t()) :: :all | :none | :ask | :share | :hold | :stale | :missing | :local_probe
  # 2. View. Calls wait while a node without a quorum may still tell a mode. A last known mode then
  # decides in place of the view.
  def decision(%{admission: %{last_known_mode: %{awaited_until: until}}}) when until != nil,
    do: :stale

  def decision(%{admission: %{last_known_mode: %{obeyed: true, mode: %{admit: admit}}}}),
    do: admit

  def decision(%{breaker: nil, view: view} = circuit) do
    cond do
      # 2. View: it is from before a pause of the VM.
      circuit.stale_until -> :stale
      # 4. Hold.
      circuit.reports.hold -> :hold
      # 10. Admit, if nodes without a quorum have said that the mode of the view has ended.
      view.mode != nil and circuit.admission.last_known_mode.obeyed -> :all
      # 7. Shedding and its limit, or 8. Ramp.
      view.admit == :all and (view.limit != nil or View.admitted_share(view) < 1) -> :share
      # 2. View (`:missing`), 5. Open, 6. Half-open, or 9. Throttle and 10. Admit.
      true -> view.admit
    end
  end

  # 3. Offline breaker. This clause applies whenever the circuit has one.
  def decision(circuit) do
    setting = offline_setting(circuit)

    cond do
      mode?(circuit) -> circuit.view.admit
      setting == :allow -> :all
      setting == :reject or circuit.breaker.state == :open -> :none
      circuit.breaker.state == :closed -> :all
      true -> :local_probe
    end
  end

  @doc "Whether the throttle decides about the calls that would be admitted."
  @spec throttles?(t()) :: boolean()
  def throttles?(circuit) do
    Throttle.on?(circuit.reports.unanswered.throttle) and Settings.get().on_unreachable != :allow and
      !mode?(circuit) and LastKnownMode.in_effect(circuit) == nil
  end

  @doc "The setting `on_unreachable`, or `nil` for a client that is only suspended."
  @spec offline_setting(t()) :: :local | :allow | :reject | nil
  def offline_setting(circuit) do
    if circuit.offline or circuit.local in [:missing, :hold, :unanswered],
      do: Settings.get().on_unreachable
  end

  @doc "The cause of the rejections under this decision."
  @spec cause(t(), atom()) :: Status.cause() | nil
  def cause(_circuit, :all), do: nil
  def cause(_circuit, :hold), do: :hold
  def cause(_circuit, decision) when decision in [:stale, :missing], do: :offline
  def cause(circuit, :share), do: if(circuit.view.shedding, do: :shedding, else: :ramp)

  def cause(circuit, decision) do
    cond do
      LastKnownMode.in_effect(circuit) -> :forced
      circuit.view.mode && (circuit.breaker == nil or mode?(circuit)) -> :forced
      circuit.local == :suspended -> :suspended
      circuit.local not in [nil, :standalone] -> :offline
      decision == :none -> :open
      true -> :half_open
    end
  end

  @doc "The cluster's own words for the rejections of this cause, if it has sent any."
  @spec explanation(t(), Status.cause() | nil) :: String.t() | nil
  def explanation(circuit, :shedding), do: circuit.view.shedding[:explanation]
  def explanation(circuit, :suspended), do: with("" <- circuit.suspension["message"], do: nil)
  def explanation(_circuit, _cause), do: nil

  @doc "What the offline breaker would say now, for a call that cannot wait for a view."
  @spec admits_alone?(t()) :: boolean()
  def admits_alone?(%{view: %{admit: :missing}} = circuit) do
    limit = offline_rules(circuit).max_attempts
    setting = Settings.get().on_unreachable

    setting == :allow or
      (setting == :local and (limit == nil or circuit.status.failure_count < limit))
  end

  def admits_alone?(circuit), do: decision(follow_view(%{circuit | offline: true})) == :all

  @spec retry_at(t()) :: Clock.deadline()
  def retry_at(%{admission: %{last_known_mode: %{obeyed: true, mode: %{retry_at: at}}}}), do: at

  def retry_at(circuit) do
    if circuit.breaker && not mode?(circuit),
      do: OfflineBreaker.open_until(circuit.breaker),
      else: circuit.view.retry_at
  end

  @spec status(t()) :: Status.t()
  def status(%{reports: %{unprepared: %{term: term}}} = circuit),
    do: %{status_with_text(circuit) | reason: term}

  def status(circuit), do: Reasons.own_reason(status_with_text(circuit), circuit)

  @doc "The status for the gate. It has a large term only while all calls are rejected."
  @spec public_status(t(), atom()) :: Status.t()
  def public_status(circuit, admit) do
    own = status(circuit)
    stated = if circuit.local == :suspended, do: explanation(circuit, cause(circuit, admit))
    own = if stated, do: Map.put(own, :explanation, stated), else: own

    known =
      Reasons.find(circuit.reasons, (LastKnownMode.in_effect(circuit) || circuit.status).reason)

    cond do
      # An atom is small, so it can always stay. `reason_text` is the reason as text.
      is_atom(own.reason) and admit != :none ->
        own

      is_atom(own.reason) ->
        Map.put(own, :reason_text, to_string(own.reason))

      admit == :none ->
        Map.merge(own, %{reason: known.shown, reason_text: known.text || ""})

      true ->
        %{own | reason: known.text}
    end
  end

  defp status_with_text(
         %{admission: %{last_known_mode: %{obeyed: true, mode: %{} = mode}}} = circuit
       ),
       do: %{circuit.status | state: mode.state, reason: mode.reason}

  defp status_with_text(%{breaker: breaker, status: status} = circuit) do
    if breaker && not mode?(circuit) do
      expiry =
        if breaker.state == :open, do: OfflineBreaker.period(breaker), else: breaker.rules.expiry

      %{status | state: breaker.state, failure_count: breaker.failures, expiry: expiry}
    else
      status
    end
  end

  # Whether the mode of the view applies.
  defp mode?(%{admission: %{last_known_mode: %{obeyed: true}}}), do: false
  defp mode?(%{view: %{mode: mode}}), do: mode != nil and not Clock.passed?(mode.until)

  # Time

  @doc "Applies the deadlines that have passed."
  @spec advance(t()) :: t()
  def advance(%{admission: %{last_known_mode: %{revision: nil, awaited_until: nil}}} = circuit),
    do: expire(circuit)

  def advance(circuit) do
    circuit = expire(circuit)
    known = LastKnownMode.advance(circuit.admission.last_known_mode)
    # No node with a quorum decides about this circuit, so a last known mode does.
    alone? = circuit.offline or circuit.local == :missing

    put_in(
      circuit.admission.last_known_mode,
      if(alone?, do: LastKnownMode.obey(known), else: known)
    )
  end

  defp expire(%{breaker: nil} = circuit) do
    cond do
      over?(circuit, circuit.stale_until) ->
        expire(LastKnownMode.end_wait(%{circuit | stale_until: nil}))

      over?(circuit, circuit.registering_until) ->
        decide_locally(circuit, :missing)

      over?(circuit, circuit.reports.hold[:until]) ->
        open_locally(circuit, :hold, OfflineRecorder.shadow_period(circuit))

      # With an open period of 0, the breaker admits a probe at once.
      Clock.passed?(circuit.admission.unanswered_at) ->
        expire(open_locally(circuit, :unanswered, 0))

      true ->
        circuit
    end
  end

  defp expire(circuit) do
    # Mark a mode whose time has passed, so that `deadlines/1` sets no further timer for it.
    circuit =
      if circuit.view.mode && not mode?(circuit),
        do: put_in(circuit.view.mode[:ended], true),
        else: circuit

    put_breaker(circuit, OfflineBreaker.expire(circuit.breaker))
  end

  # Nothing waits for the cluster while all nodes refuse connections.
  defp over?(circuit, until),
    do: until != nil and (Clock.passed?(until) or circuit.link.get(:down))

  @doc "After a pause of the VM, calls wait for a view of a new stream."
  @spec notice_pause(t()) :: t()
  def notice_pause(%{pause: known} = circuit) do
    case Stalls.last_pause() do
      ^known ->
        circuit

      pause ->
        until = if !circuit.breaker, do: Clock.deadline(Settings.get().acquire_timeout)
        # Failures from before the pause say nothing about the present.
        circuit = put_in(circuit.reports.runs, %{})
        %{circuit | pause: pause, stale_until: until, stream_tag: nil}
    end
  end

  @spec deadlines(t()) :: [Clock.deadline()]
  # The times at which the decision can change without a message, so that the process must wake.
  def deadlines(%{breaker: nil} = circuit),
    do: [
      circuit.stale_until,
      circuit.registering_until,
      circuit.reports.hold[:until],
      circuit.admission.unanswered_at,
      if(circuit.gate.cause == :ramp, do: circuit.view.ramp[:until])
    ]

  def deadlines(%{view: %{mode: mode}} = circuit),
    do: [OfflineBreaker.open_until(circuit.breaker), if(!mode[:ended], do: mode[:until])]

  # The cluster

  @spec set_offline(t(), boolean()) :: t()
  def set_offline(%{breaker: nil} = circuit, true), do: follow_view(%{circuit | offline: true})

  def set_offline(%{local: :offline, view: %{admit: :missing}} = circuit, false),
    do: %{circuit | offline: false, local: :missing}

  def set_offline(%{local: local, offline: true} = circuit, false)
      when local in [:offline, :hold],
      do: %{circuit | offline: false} |> ConsecutiveFailures.end_hold() |> follow_view()

  def set_offline(circuit, offline), do: %{circuit | offline: offline}

  @spec set_cluster(t(), String.t()) :: t()
  def set_cluster(%{cluster_id: old} = circuit, id) when old in [nil, id],
    do: %{circuit | cluster_id: id}

  # The cluster was replaced, as by a restore. Its revisions begin anew.
  def set_cluster(circuit, id) do
    circuit = %{circuit | cluster_id: id, seen: 0, unregistered: false, suspension: nil}

    %{circuit | view: %{circuit.view | revision: 0, tag: nil}}
    |> Registration.reset_answer()
    |> ReportBuffer.outdate()
    |> ConsecutiveFailures.end_hold()
  end

  @doc "Takes the view `wire` of a node with a quorum, unless the circuit has a newer one."
  @spec put_view(t(), map(), source()) :: t()
  def put_view(circuit, wire, source) do
    {old, new} = {circuit.view, View.parse(wire)}
    current? = new.revision >= old.revision or wire["error"] != nil
    streamed? = source == :watch and new.admit != :missing
    # `returns?` says that the circuit existed, went missing, and may be back with this view.
    returns? = source != :sync and old.admit == :missing and circuit.seen > 0

    circuit =
      if current?, do: circuit |> replace_view(new, wire) |> LastKnownMode.forget(), else: circuit

    circuit = if returns?, do: follow_again(circuit), else: circuit
    # While a stream sends the rules for reports, those from other answers are ignored.
    report = if streamed? or (current? and not circuit.watched), do: new.report, else: old.report
    tag = if source != :sync and current?, do: new.tag
    circuit = if source == :sync, do: circuit, else: %{circuit | stale_until: nil}
    circuit = %{circuit | view: %{circuit.view | report: report}, stream_tag: tag}
    circuit = update_in(circuit.reports.load, &Load.follow(&1, circuit.view))
    if streamed?, do: Recorder.obey_stream(%{circuit | watched: true}), else: circuit
  end

  # A missing circuit exists again. A VM with an older policy may have created it, so this VM sends
  # its policy again.
  defp follow_again(%{registration: %{answered: false}, view: view} = circuit)
       when circuit.follows in [true, :by_default] and view.admit != :missing,
       do: ReportBuffer.request(circuit, :urgent)

  defp follow_again(circuit), do: circuit

  defp replace_view(circuit, %{admit: :missing} = view, wire) do
    circuit = if circuit.view.admit == :missing, do: circuit, else: forget_state(circuit)
    circuit = Registration.reset_answer(%{circuit | view: view, watched: false})

    cond do
      # The cluster has refused the registration, so this VM decides alone until the next attempt.
      error = wire["error"] ->
        message = "#{Name.describe(circuit.name)} is not shared: #{error["message"]}"
        if message != (circuit.refusal && circuit.refusal.message), do: Log.warning(message)
        circuit.link.note_error(message)

        refusal =
          if error["code"] in @invalid,
            do: %Brama.Error{reason: error["reason"], message: message}

        decide_locally(
          %{circuit | refusal: refusal, refused_until: Clock.deadline(@refusal_pause)},
          :missing
        )

      wire["unregistered"] && circuit.seen > 0 ->
        decide_locally(%{circuit | unregistered: true}, :missing)

      true ->
        circuit
    end
  end

  defp replace_view(circuit, view, wire) do
    changed? = view.generation != circuit.view.generation or view.mode != nil
    status = Status.merge(circuit.status, wire["status"])
    status = %{status | reason: view.reason || status.reason}
    # Keep this VM's count of failures, because the view can be older than the last outcomes.
    own = if not changed?, do: Map.take(circuit.status, [:failure_count]), else: %{}

    circuit =
      if circuit.view.admit == :all and changed?,
        do: %{circuit | reasons: Reasons.drop_old_summaries(circuit.reasons)},
        else: circuit

    if not Settings.get().stream, do: announce_change(circuit, status)

    circuit = %{circuit | view: view, status: Map.merge(status, own), seen: view.revision}
    circuit = put_in(circuit.reports.unprepared, nil)

    circuit = %{
      circuit
      | unregistered: false,
        registering_until: nil,
        refused_until: nil,
        refusal: nil
    }

    # A new generation or a mode is newer than all that this VM has decided itself.
    circuit =
      if changed?,
        do: circuit |> Recorder.restart() |> Permits.end_unanswered() |> follow_view(),
        else: circuit

    circuit = if changed? and view.admit == :ask, do: Permits.delay(circuit), else: circuit
    suspend(circuit, wire["suspension"])
  end

  # A client with streams gets the events of state changes from the cluster. One without streams
  # must make them itself, by comparing views.
  defp announce_change(%{status: %{state: previous}} = circuit, %{state: state} = status) do
    if circuit.seen > 0 and state != previous,
      do:
        Events.announce(
          Events.transition(state),
          status |> Reasons.own_reason(circuit) |> Status.after_transition(previous),
          previous
        )
  end

  # The cluster no longer has the circuit, so it begins again as a closed one.
  defp forget_state(circuit) do
    circuit = %{
      circuit
      | view: %View{},
        status: %{circuit.status | state: :closed, failure_count: 0}
    }

    circuit |> ConsecutiveFailures.end_hold() |> Permits.end_unanswered() |> follow_view()
  end

  # Opens the offline breaker if the suspension is new and names this client.
  defp suspend(circuit, suspension) do
    cond do
      !suspension or not Enum.any?(circuit.link.get(:sessions), &(&1 in suspension["sessions"])) ->
        circuit

      # Its message can change.
      suspension["revision"] == circuit.suspension["revision"] ->
        %{circuit | suspension: suspension}

      true ->
        %{circuit | suspension: suspension}
        |> Reasons.put_sent(suspension["reason"])
        |> OfflineRecorder.open_shadow()
        |> open_locally(:suspended, suspension["remaining_ms"] || :never)
    end
  end

  # The offline breaker

  @doc "Drops the offline breaker. An offline client gets a new one in the state of the view."
  @spec follow_view(t()) :: t()
  def follow_view(%{offline: false} = circuit), do: %{circuit | breaker: nil, local: nil}

  def follow_view(%{view: view} = circuit) do
    circuit = %{circuit | breaker: nil}

    cond do
      view.admit == :none and !view.mode ->
        open_locally(circuit, :offline, Clock.left(view.retry_at) || :never)

      # `mode[:state]` is the underlying state.
      view.admit == :ask or view.mode[:state] == :half_open ->
        open_locally(circuit, :offline, 0)

      circuit.reports.hold ->
        open_locally(circuit, :offline, OfflineRecorder.shadow_period(circuit))

      view.mode[:state] == :open ->
        open_locally(circuit, :offline, nil)

      true ->
        decide_locally(circuit, :offline)
    end
  end

  defp decide_locally(circuit, why) do
    breaker = circuit.breaker || new_breaker(circuit)
    %{circuit | breaker: breaker, local: why, registering_until: nil, stale_until: nil}
  end

  defp new_breaker(%{view: %{classes: classes}} = circuit) when classes == %{},
    do: OfflineBreaker.new(offline_rules(circuit), circuit.status.failure_count)

  # The policy counts some classes of failures apart, but the status has one count for all. So the
  # breaker takes its counts from `runs`, which has the failures in a row of each class.
  defp new_breaker(circuit) do
    runs = Map.new(circuit.reports.runs, fn {rule, {count, _, _}} -> {rule, count} end)
    {failures, runs} = Map.pop(runs, nil, 0)
    %{OfflineBreaker.new(offline_rules(circuit), failures) | runs: runs}
  end

  # Without a view, the rules come from the declared policy.
  defp offline_rules(%{view: %{admit: :missing} = view, policy: policy} = circuit) do
    rules = view.offline |> Map.merge(policy) |> with_classes(circuit)
    if Settings.get().standalone, do: rules, else: Policy.offline(rules, policy)
  end

  defp offline_rules(%{view: view, status: status} = circuit),
    do: view.offline |> Map.put(:probe_timeout, status.probe_timeout) |> with_classes(circuit)

  # The failures of a class that begin a hold also open the breaker.
  defp with_classes(rules, circuit) do
    view = %{circuit.view | classes: ClassRules.classes(circuit)}
    limits = Map.new(view.classes, fn {class, _} -> {class, View.hold_after(view, class)} end)
    Policy.effective(Map.put(rules, :classes, limits))
  end

  # An inherited opening for `expiry` ms, or with `nil` for the policy's open period.
  defp open_locally(circuit, why, expiry) do
    circuit = decide_locally(circuit, why)
    put_breaker(circuit, OfflineBreaker.open(%{circuit.breaker | inherited: true}, expiry))
  end

  @doc "Stores the breaker. A standalone client announces a change of its state, as `event`."
  @spec put_breaker(t(), OfflineBreaker.t(), atom()) :: t()
  def put_breaker(circuit, breaker, event \\ nil)

  def put_breaker(%{breaker: %{generation: same}} = circuit, %{generation: same} = breaker, _),
    do: %{circuit | breaker: breaker}

  # Rejected callers need the text of the last failure, and it is not made yet. That happens if the
  # breaker opens at a deadline, or at a success that completes the minimum of calls for a rate.
  def put_breaker(
        %{reports: %{unprepared: %Reason{} = reason}} = circuit,
        %{state: :open} = breaker,
        event
      ),
      do:
        circuit
        |> Reasons.put_failure(Reason.prepare(reason, :now))
        |> put_breaker(breaker, event)

  def put_breaker(%{breaker: previous, status: status} = circuit, breaker, event) do
    opened_at =
      if breaker.state == :open, do: System.system_time(:millisecond), else: status.opened_at

    circuit = %{circuit | breaker: breaker, status: %{status | opened_at: opened_at}}

    case {circuit.local, breaker.state} do
      {:standalone, state} ->
        event = event || Events.transition(state)
        # Update the gate first, so that a subscriber's next call meets the new state.
        circuit = Publisher.publish(circuit)
        status = Status.after_transition(status(circuit), previous.state)
        Events.announce(event, status, previous.state)
        circuit

      # A successful probe ends the suspension.
      {:suspended, :closed} ->
        circuit |> ConsecutiveFailures.end_hold() |> follow_view()

      # The dependency has recovered, so the failures that still wait for a report must not open the
      # circuit.
      {_, :closed} ->
        ReportBuffer.outdate(circuit)

      _ ->
        circuit
    end
  end

  @spec configure(t(), Policy.t()) :: t()
  def configure(%{local: :standalone} = circuit, changes) do
    circuit = %{circuit | policy: Map.merge(circuit.policy, changes)}
    status = Map.merge(circuit.status, Policy.effective(circuit.policy))
    %{circuit | breaker: %{circuit.breaker | rules: offline_rules(circuit)}, status: status}
  end

  # With `follow_deployment`, `policy` is sent to the cluster as the policy of the code. A change
  # through `Brama.configure/2` is one by hand, and must not become a part of it.
  def configure(circuit, _changes) when circuit.follows in [true, :by_default], do: circuit
  def configure(circuit, changes), do: %{circuit | policy: Map.merge(circuit.policy, changes)}
end
