defmodule Brama.DecoratorTest do
  use ExUnit.Case

  defmodule Service do
    use Brama.Decorator

    @circuit "first"
    @doc "Has a head, defaults, guards and an attribute that changes."
    @decorate circuit_breaker(identifier: @circuit)
    def clauses(value, opts \\ :default)

    def clauses(value, opts) when is_atom(value) when is_integer(value),
      do: {:error, {opts, @circuit}}

    def clauses(fun, _opts), do: fun.()

    @circuit "second"
    @decorate circuit_breaker(
                identifier: @circuit,
                scope: tenant,
                max_attempts: 1,
                fallback: &{tenant, &1.state},
                error_handler: &judge/1
              )
    def scoped(tenant \\ "eu"), do: tenant

    defp judge(_result), do: :failure

    def rescuing, do: private()

    @decorate_all circuit_breaker(identifier: "rest")
    defp private do
      raise "boom"
    rescue
      RuntimeError -> :rescued
    end
  end

  setup do
    {:ok, _} = Brama.TestNode.restart_client(:standalone)
    :ok
  end

  test "each clause is guarded once" do
    assert Service.clauses(1) == {:error, {:default, "first"}}
    assert Service.clauses(:a, :own) == {:error, {:own, "first"}}
    assert Service.clauses(fn -> :ignored end) == :ignored
    assert {:ok, %{failure_count: 2}} = Brama.status("first")
    Brama.open_circuit!("first")
    assert {:error, %{state: :open, identifier: "first"}} = Service.clauses(&flunk/0)
  end

  test "throws, exits and exceptions are failures and reach the caller" do
    assert catch_throw(Service.clauses(fn -> throw(:ball) end)) == :ball
    assert catch_exit(Service.clauses(fn -> exit(:gone) end)) == :gone
    assert_raise RuntimeError, fn -> Service.clauses(fn -> raise "boom" end) end
    assert {:ok, %{failure_count: 3, reason: "boom"}} = Brama.status("first")
  end

  test "options can use the arguments" do
    assert [Service.scoped(), Service.scoped(), Service.scoped("us")] == [
             "eu",
             {"eu", :open},
             "us"
           ]
  end

  test "an exception that the function rescues counts" do
    assert Service.rescuing() == :rescued
    assert {:ok, %{failure_count: 1}} = Brama.status("rest")
  end
end
