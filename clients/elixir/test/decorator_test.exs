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

  defmodule Base do
    defmacro __using__(_) do
      quote do
        def request(x), do: send(self(), {:base, x}) && {:error, x}
        defoverridable request: 1
      end
    end
  end

  defmodule Derived do
    use Brama.Decorator
    use Base
    use GenServer

    @decorate circuit_breaker(identifier: "derived")
    def request(x), do: super(x * 100)

    @impl true
    def init(state), do: {:ok, state}

    @impl true
    @decorate circuit_breaker(identifier: "derived")
    def handle_call(:ping, _from, state), do: {:reply, :pong, state}

    alias Map, as: Store
    @decorate circuit_breaker(identifier: "derived")
    def early, do: private()

    @decorate circuit_breaker(identifier: "derived")
    defp private(entries \\ []), do: Store.new(entries)

    alias MapSet, as: Store
    def late, do: Store.new()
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

  test "super, overridden defaults and aliases mean what they do without the decorator" do
    assert Derived.request(1) == {:error, 100}
    assert Process.info(self(), :messages) == {:messages, [base: 100]}
    {:ok, server} = GenServer.start_link(Derived, nil)
    assert GenServer.call(server, :ping, :infinity) == :pong
    assert {Derived.early(), Derived.late()} == {%{}, MapSet.new()}
    assert {:ok, %{failure_count: 1}} = Brama.status("derived")
    Brama.open_circuit!("derived")
    assert {:error, %{state: :open}} = Derived.early()
    assert {:error, %{state: :open}} = Derived.handle_call(:ping, nil, nil)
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
