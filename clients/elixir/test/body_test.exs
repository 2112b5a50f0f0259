defmodule Brama.BodyTest do
  use ExUnit.Case

  alias Brama.Outcome
  alias Brama.Outcome.Classifier

  test "the reason of a Stripe.Error lacks the response, and keeps an error of the network" do
    Brama.TestNode.restart_client(:standalone, reasons: :text)
    assert reason(%{http_status: 402, raw_error: %{"email" => "a@b"}}) == "Stripe.Error: HTTP 402"
    assert reason(%{hackney_reason: :econnrefused}) =~ "econnrefused"
  end

  defp reason(extra) do
    outcome = Classifier.of_verdict({:failure, %{__struct__: Stripe.Error, extra: extra}})
    Outcome.Reason.prepare(outcome.reason, Brama.Base.Clock.deadline(30_000)).text
  end
end
