defmodule Brama.Admission.Recorder.Sampler do
  @moduledoc false
  # Chooses at random the calls that are reported at once and in order.
  #
  # A large fleet cannot report every call at once. If it did so only for failures, the cluster
  # would take scattered failures for consecutive ones. See "Sampling" in
  # docs/internals/protocol.md.

  alias Brama.Outcome
  alias Brama.Admission.Recorder.ReportBuffer
  alias Brama.Admission.State

  @doc "Sets how many calls of the outcome are `sampled`, and asks for a report if any are."
  @spec sample(State.t(), Outcome.t()) :: {State.t(), Outcome.t()}
  def sample(%{view: %{report: %{"share" => share}}} = circuit, outcome)
      when share != nil and outcome.kind in [:successes, :failures] do
    circuit = update_share(circuit)
    {share, gap} = circuit.reports.sampling
    factor = max(circuit.view.report["failure_factor"] || 1, 1)

    {sampled, gap} =
      case outcome.kind do
        :successes ->
          samples(outcome.count, gap, share, 0)

        :failures ->
          {Enum.count(1..outcome.count, fn _ -> :rand.uniform() < share * factor end), gap}
      end

    circuit = put_in(circuit.reports.sampling, {share, gap})

    {if(sampled > 0, do: ReportBuffer.request(circuit, :can_wait), else: circuit),
     %{outcome | sampled: sampled}}
  end

  def sample(circuit, outcome), do: {circuit, outcome}

  @doc "Applies the node's share, up to this client's maximum. A changed share needs a new gap."
  @spec update_share(State.t()) :: State.t()
  def update_share(%{reports: %{sampling: {old, _}}} = circuit) do
    share = min(circuit.view.report["share"] || 1, circuit.link.get(:max_share))
    if share == old, do: circuit, else: put_in(circuit.reports.sampling, {share, gap(share)})
  end

  # Successes arrive as counts, so no random number is drawn for each of them. Instead, `gap` is a
  # random number of successes that pass before the next sampled one.
  defp samples(calls, gap, _share, sampled) when calls <= gap, do: {sampled, gap - calls}

  defp samples(calls, gap, share, sampled),
    do: samples(calls - gap - 1, gap(share), share, sampled + 1)

  defp gap(share) when share >= 1, do: 0
  defp gap(share), do: trunc(:math.log(:rand.uniform_real()) / :math.log(1 - max(share, 1.0e-12)))
end
