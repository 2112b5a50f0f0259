defmodule Brama.CancellationsTest do
  # The rules for cancelled probes, and for the retry delay after the open period, with given times.
  use ExUnit.Case, async: true

  alias Brama.Admission.RetryDelay
  alias Brama.Admission.Siblings.Cancellations

  test "an unanswered rejection is the cause of a cancellation only within 250 ms" do
    assert {true, _} = probe(%Cancellations{}, :cancelled, 250)
    assert {false, %{late_rounds: 1}} = probe(%Cancellations{}, :cancelled, 251)
    assert {false, %{late_rounds: 1}} = probe(%Cancellations{}, :cancelled, 1, nil)

    assert {false, %{late_rounds: 0}} =
             Cancellations.finish(%Cancellations{}, :a, :cancelled, [], 0)
  end

  test "after three late rounds, siblings wait for one probe, and further if it succeeds" do
    refute late(2).trial
    assert late(3).trial
    assert {true, _} = probe(late(3), :successes, 700)

    for ending <- [:failures, :cancelled],
        do: assert({false, %{trial: false}} = probe(late(3), ending, 700))

    assert {false, %{late_rounds: 0}} = probe(late(2), :failures, 700)
    assert {false, %{trial: true}} = probe(late(2), :dropped, 700)
  end

  test "probes that run together are one round" do
    state = Cancellations.reject(late(2), [:a, :b], 0)
    {false, state} = Cancellations.finish(state, :a, :cancelled, [:b], 700)

    assert {false, %{trial: true, late_rounds: 0}} =
             Cancellations.finish(state, :b, :cancelled, [], 700)
  end

  test "the retry delay grows while a job returns on time, and begins again after a pause" do
    {times, {state, now}} =
      Enum.map_reduce(1..6, {%RetryDelay{}, 0}, fn _, {state, now} ->
        {time, state} = RetryDelay.next(state, now)
        {time, {state, now + time}}
      end)

    assert hd(times) in 500..750 and Enum.at(times, 1) in 1_500..3_000
    assert List.last(times) in 20_000..30_000
    assert elem(RetryDelay.next(state, now + 1_001), 0) in 500..750
  end

  defp late(rounds),
    do:
      Enum.reduce(1..rounds, %Cancellations{}, fn _, state ->
        elem(probe(state, :cancelled, 700), 1)
      end)

  defp probe(state, ending, ended_at, rejected_at \\ 0) do
    probe = make_ref()

    state
    |> Cancellations.reject([probe], rejected_at)
    |> Cancellations.finish(probe, ending, [], ended_at)
  end
end
