defmodule Brama.Admission.Recorder.ReportBuffer do
  @moduledoc false
  # Keeps a circuit's outcomes until the session collects them for a report, and asks for an early
  # report when they cannot wait. `Brama.Admission.Outcomes` merges them into the report's items.
  # See "When to report" in docs/internals/protocol.md.

  alias Brama.{Log, Outcome}
  alias Brama.Admission.{Load, Outcomes, Registration, State, Unanswered}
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

  @doc """
  Removes the circuit's part of the next report. That is `nil` if there is nothing to send. A
  regular report states how many calls of the circuit `Brama.Admission.Callers` has.
  """
  @spec take(State.t(), {:regular, non_neg_integer()} | :early) :: {map() | nil, State.t()}
  def take(%{reports: reports} = circuit, kind) do
    {regular?, cutoff} = {kind != :early or reports.regular, cutoff(circuit)}
    {items, outcomes} = Outcomes.take(reports.outcomes, circuit.view, regular?, cutoff)
    share = min(circuit.view.report["share"] || 0, circuit.link.get(:max_share))
    {items, load} = Load.state(reports.load, items, share)
    {silence, unanswered} = take_unanswered(circuit, kind)
    items = items ++ silence

    part =
      if reports.due || items != [] || reports.answered < reports.recorded do
        wanted = Registration.wanted(circuit, :sync)

        %{
          pid: self(),
          wanted: wanted,
          # The part has a registration which the cluster has not yet answered.
          declares?: wanted.register != nil and not circuit.registration.answered,
          items: items,
          cutoff: cutoff,
          mark: reports.recorded,
          due: reports.due
        }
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
      Unanswered.waiting?(reports.unanswered, map_size(circuit.running.calls))
  end

  defp take_unanswered(circuit, :early), do: {[], circuit.reports.unanswered}

  defp take_unanswered(circuit, {:regular, unmonitored}) do
    waits? = &(&1.request.via in [:call, :acquire, :stream] and &1.first_item_at == nil)
    monitored = Enum.count(Map.values(circuit.running.calls), waits?)
    Unanswered.take(circuit.reports.unanswered, unmonitored + monitored)
  end

  @doc "Drops the outcomes that wait, and counts them."
  @spec give_up(State.t()) :: {non_neg_integer(), State.t()}
  def give_up(%{reports: reports} = circuit),
    do: {Outcomes.count(reports.outcomes.items), put_in(circuit.reports.outcomes, %Outcomes{})}
end
