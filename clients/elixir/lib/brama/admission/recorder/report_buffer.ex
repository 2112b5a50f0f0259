defmodule Brama.Admission.Recorder.ReportBuffer do
  @moduledoc false
  # Keeps a circuit's outcomes until the session collects them for a report, and asks for an early
  # report when they cannot wait. `Brama.Admission.Outcomes` merges them into the report's items.
  # See "When to report" in docs/internals/protocol.md.

  alias Brama.{Log, Outcome}
  alias Brama.Admission.{Gate, Load, Outcomes, Registration, State, Unanswered}
  alias Brama.Base.{Clock, Name}

  @doc "Adds an outcome. If that completes the view's `every_calls`, a regular report is due."
  @spec store(State.t(), Outcome.t()) :: State.t()
  def store(%{reports: reports, view: view} = circuit, outcome) do
    outcomes = Outcomes.add(reports.outcomes, outcome, view, cutoff(circuit))

    if outcomes.dropped > 0 do
      Log.warning("#{Name.describe(circuit.name)} drops outcomes: too many wait for the cluster")
      circuit.link.count_dropped(outcomes.dropped)
    end

    circuit = %{
      circuit
      | reports: %{reports | outcomes: %{outcomes | dropped: 0}, recorded: reports.recorded + 1}
    }

    every = view.report["every_calls"]
    full? = every && Outcomes.calls(circuit.reports.outcomes) >= every
    if full?, do: request(put_in(circuit.reports.regular, true), :can_wait), else: circuit
  end

  @doc "Lets all outcomes so far count in the totals only, as after a recovery."
  @spec outdate(State.t()) :: State.t()
  def outdate(circuit), do: put_in(circuit.reports.outdated, Clock.stamp())

  @doc "Items that began before this time are too old to open the circuit."
  @spec cutoff(State.t()) :: Outcomes.stamp()
  def cutoff(circuit) do
    age = max(circuit.view.offline[:window] || 10_000, 2 * circuit.link.report_interval())
    max(circuit.reports.outdated, {Clock.now() - age, 0})
  end

  @doc "Asks the session for an early report."
  @spec request(State.t(), :can_wait | :urgent) :: State.t()
  def request(%{reports: %{due: due}} = circuit, urgency) do
    urgent? = urgency == :urgent
    if due == nil or (urgent? and due != :urgent), do: circuit.link.report_due(urgent?)
    if due == :urgent, do: circuit, else: put_in(circuit.reports.due, urgency)
  end

  @doc "Asks for a regular report now, if anything waits."
  @spec flush(State.t()) :: State.t()
  def flush(%{reports: %{outcomes: outcomes} = reports} = circuit) do
    if outcomes.items != [] || (outcomes.period && circuit.view.report["rates"]),
      do:
        request(
          %{circuit | reports: %{reports | regular: true, recorded: reports.recorded + 1}},
          :urgent
        ),
      else: circuit
  end

  @doc "Removes the circuit's part of the next report. That is `nil` if there is nothing to send."
  @spec take(State.t(), boolean()) :: {map() | nil, State.t()}
  def take(%{reports: reports} = circuit, regular?) do
    {items, outcomes} =
      Outcomes.take(reports.outcomes, circuit.view, regular? or reports.regular, cutoff(circuit))

    share = min(circuit.view.report["share"] || 0, circuit.link.max_share())
    {items, load} = Load.state(reports.load, items, share)

    {silence, unanswered} =
      if regular?, do: take_unanswered(circuit), else: {[], reports.unanswered}

    items = items ++ silence

    part =
      if reports.due || items != [] || reports.answered < reports.recorded do
        wanted = Registration.wanted(circuit, :sync)

        part = %{
          pid: self(),
          wanted: wanted,
          items: items,
          mark: reports.recorded,
          due: reports.due
        }

        # `declares?` says that the part has a registration which the cluster has not yet answered.
        Map.put(part, :declares?, wanted.register != nil and not circuit.registration.answered)
      end

    reports = %{
      reports
      | outcomes: outcomes,
        unanswered: unanswered,
        load: load,
        due: nil,
        regular: false
    }

    {part, %{circuit | reports: reports}}
  end

  @doc "Whether the next regular report must ask the circuit."
  @spec waiting?(State.t()) :: boolean()
  def waiting?(%{reports: %{outcomes: outcomes} = reports} = circuit) do
    outcomes.items != [] or outcomes.period != nil or reports.due != nil or
      reports.answered < reports.recorded or
      Unanswered.waiting?(reports.unanswered, running(circuit))
  end

  # The gate counts the calls of `Brama.call/3`. An exact number of the others would cost too much
  # for each message, so only a report asks for it.
  defp running(circuit), do: Gate.running(circuit.gate) + map_size(circuit.running.calls)

  defp take_unanswered(%{running: %{calls: calls}} = circuit) do
    waits? = &(&1.request.via in [:acquire, :stream] and &1.first_item_at == nil)
    others = Enum.count(Map.values(calls), waits?)
    Unanswered.take(circuit.reports.unanswered, Gate.running(circuit.gate) + others)
  end

  @doc "Drops the outcomes that wait, and counts them."
  @spec give_up(State.t()) :: {non_neg_integer(), State.t()}
  def give_up(%{reports: reports} = circuit),
    do: {Outcomes.count(reports.outcomes.items), put_in(circuit.reports.outcomes, %Outcomes{})}
end
