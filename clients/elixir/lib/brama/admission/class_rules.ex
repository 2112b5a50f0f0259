defmodule Brama.Admission.ClassRules do
  @moduledoc false
  # Applies a policy's rules for classes of failures, such as `503` or `timeout`, to outcomes. A
  # rule can ignore a class or count it separately. The rules come from the view, or from the
  # declared policy until the first view arrives.

  alias Brama.{Outcome, Policy}
  alias Brama.Admission.{State, View}
  alias Brama.Outcome.Classifier

  @spec classify(State.t(), Outcome.t()) :: Outcome.t()
  def classify(circuit, outcome) do
    classes = classes(circuit)
    outcome = Classifier.apply_rules(outcome, classes)

    cond do
      not outcome.client_error? ->
        outcome

      View.stated?(classes[outcome.rule]) ->
        %{outcome | client_error?: false}

      # The facts must not overrule the program.
      outcome.explicit and (outcome.class in ~w(401 403) or not adaptive?(circuit)) ->
        %{outcome | client_error?: false, facts: nil}

      true ->
        outcome
    end
  end

  @doc "For each class of a 4xx for which a user has a rule: whether that rule counts failures."
  @spec status_rules(State.t()) :: %{String.t() => boolean()}
  def status_rules(%{view: %{admit: :missing}} = circuit), do: View.status_rules(classes(circuit))
  def status_rules(circuit), do: circuit.view.status_rules

  defp adaptive?(%{view: %{admit: :missing}} = circuit),
    do: Policy.to_wire(circuit.policy)["adaptive"] == true

  defp adaptive?(circuit), do: circuit.view.report["load"] == true

  @doc "The rule of each class."
  @spec classes(State.t()) :: map()
  def classes(%{view: %{admit: :missing}, policy: %{policy: _} = policy} = circuit),
    do: Map.merge(circuit.view.classes, Policy.classes(policy))

  def classes(circuit), do: circuit.view.classes
end
