defmodule Brama.ReadmeTest do
  use ExUnit.Case

  import Brama.TestNode

  test "a new project installs the client from git, and the first example protects a call" do
    [example, dependency | _] = examples()
    assert length(String.split(example, "\n", trim: true)) <= 5
    app = path("app")
    dependency = String.replace(dependency, "URL", repository())
    File.mkdir_p!("#{app}/lib")
    File.mkdir_p!("#{app}/config")
    long_timeouts = "config :brama, acquire_timeout: 30_000, unreachable_after: 30_000"
    File.write!("#{app}/config/config.exs", "import Config\n" <> long_timeouts)

    File.write!("#{app}/mix.exs", """
    defmodule App.MixProject do
      use Mix.Project
      def project, do: [app: :app, version: "1.0.0", deps: [#{dependency}]]
    end
    """)

    File.write!("#{app}/lib/app.ex", """
    #{example}
    defmodule PaymentAPI, do: def(charge(_order), do: {:error, :down})
    """)

    script = """
    for _ <- 1..5, do: {:error, :down} = Payments.charge(1)
    {:error, %{state: :open}} = Payments.charge(1)
    :ok = Brama.close(30_000)
    """

    run(app, "mix", ["do", "deps.get", "+", "run", "-e", script])
    {json, _} = brama(["status", "payment_api", "--json"])
    {_, 0} = brama(["unregister", "payment_api"])
    assert %{"totals" => %{"failures" => 5, "rejected" => 1}} = JSON.decode!(json)["circuit"]
  end

  test "the example of plain functions runs" do
    restart_client(:standalone)
    example = Enum.find(examples(), &(&1 =~ "Brama.acquire"))
    Code.eval_string(example, search: fn -> {:ok, []} end)
    assert {:ok, %{failure_count: 1, max_attempts: 3}} = Brama.status("search")
  end

  test "the example of a consumer waits for the probe" do
    restart_client(:standalone)
    Brama.register("mail")
    Brama.open_circuit!("mail", expiry: 50)
    example = Enum.find(examples(), &(&1 =~ "wait_ready"))
    assert {{:ok, :sent}, _} = Code.eval_string(example, deliver: fn -> {:ok, :sent} end)
  end

  test "the example of a stream asks the second provider after a rejection" do
    restart_client(:standalone)
    Brama.register("first")
    Brama.open_circuit!("first")

    # The README of the last release can lack this example.
    for example <- examples(), example =~ "Brama.stream" do
      second = fn -> {:ok, Stream.map(["a", "b"], & &1)} end
      Code.eval_string(example, first: &flunk/0, second: second, show: &send(self(), &1))
      assert_received "b"
      assert {:ok, %{last_success_time: time}} = Brama.status("second")
      assert time != nil
    end
  end

  test "the example of a database counts only its failures" do
    restart_client(:standalone)
    example = Enum.find(examples(), &(&1 =~ "repo.transaction"))

    for type <- [Ecto.Changeset, DBConnection.ConnectionError],
        do:
          Code.eval_string(example,
            repo: __MODULE__,
            work: fn -> {:error, %{__struct__: type}} end
          )

    assert {:ok, %{failure_count: 1}} = Brama.status("db")
  end

  # The checks have no Ecto, so this module is the example's repository.
  def transaction(work, _opts), do: work.()

  test "the handler of a rejection gives whole seconds, rounded up" do
    restart_client(:standalone)
    # The checks have no Plug, so the compiler warns of its functions.
    {[{handler, _}], _warnings} =
      Code.with_diagnostics(fn ->
        Code.compile_string(Enum.find(examples(), &(&1 =~ "send_resp")))
      end)

    Brama.register("pay")
    Brama.open_circuit!("pay", expiry: :never)
    assert Brama.call("pay", &flunk/0, fallback: &handler.headers/1) == []
    {:error, status} = Brama.call("pay", &flunk/0)
    assert handler.headers(%{status | retry_after: 2_001}) == [{"retry-after", "3"}]
  end

  # `check released-readme` names the folder of the last release.
  defp examples do
    readme = File.read!(Path.join(System.get_env("README_FOLDER", "."), "README.md"))
    for [_, code] <- Regex.scan(~r/```elixir\n(.*?)```/s, readme), do: code
  end

  # A copy, so that it has changes that are not committed.
  defp repository do
    root = path("repository")
    File.mkdir_p!("#{root}/clients/elixir")
    for name <- ["mix.exs", "lib"], do: File.cp_r!(name, "#{root}/clients/elixir/#{name}")
    commit = ~w(-c user.name=test -c user.email=test@localhost commit --no-gpg-sign -m copy)
    for args <- [~w(init), ~w(add .), commit], do: run(root, "git", args)
    "file://" <> root
  end

  defp run(dir, program, args) do
    env = [{"MIX_BUILD_ROOT", nil}, {"MIX_ENV", "prod"} | variables()]
    {output, code} = System.cmd(program, args, cd: dir, env: env, stderr_to_stdout: true)
    assert code == 0, output
  end
end
