defmodule Brama.LogTest do
  use ExUnit.Case

  import Brama.TestNode
  import ExUnit.CaptureLog

  setup do
    {:ok, _} = restart_client(:standalone)
    :ok
  end

  test "a name can neither forge a line nor change its direction" do
    name = "zażółć\n\e[2J\u202E"
    escaped = ~S"zażółć\u000A\u001B[2J\u202E"
    Brama.register(name)
    Brama.open_circuit!(name)

    log =
      capture_log(fn ->
        assert Brama.call(name, &flunk/0, fallback: &Brama.Status.message/1) =~ escaped
        Brama.status(name)
        :sys.get_state(Brama.RejectionLog, :infinity)
      end)

    assert log =~ "the circuit #{escaped} rejects calls"
  end

  test "unfinished work causes one warning for each type" do
    assert log_of(Task.async(fn -> :ok end)) =~ "returns a Task"
    assert log_of({:ok, Task.async(fn -> :ok end)}) == ""
    assert log_of({:ok, %{body: %{__struct__: Req.Response.Async}}}) =~ "Req.Response.Async"
  end

  test "so does a lazy query" do
    assert log_of(%{__struct__: Ecto.Query}) =~ "Ecto.Query"
  end

  test "finished work causes none, and neither does any with `warn_unseen: false`" do
    for result <- [[1], 1..2, %{body: ""}, self(), &max/2, File.stream!("mix.exs")],
        do: assert(log_of({:ok, result}) == "")

    restart_client(:standalone, warn_unseen: false)
    assert log_of(Task.async(fn -> :ok end)) == ""
  end

  defp log_of(result),
    do: capture_log(fn -> assert Brama.call("model", fn -> result end) == result end)
end
