defmodule Brama.DatabasesTest do
  # The errors of the drivers are terms of their shapes here.
  use ExUnit.Case

  import Brama.TestNode

  alias Brama.Outcome
  alias Brama.Outcome.Classifier

  @value "ann@example.com"

  defmodule DriverError do
    defexception [:postgres, message: "Too many connections"]
  end

  setup do
    {:ok, _} = restart_client(:cluster, reasons: :text)
    :ok
  end

  test "the shared client errors send only their codes" do
    shared = JSON.decode!(File.read!("../../tests/conformance/client-errors.json"))

    for state <- shared["sqlstates"],
        state = String.pad_trailing(state, 5, "P02"),
        do: assert(reason(postgres(state)) == "Postgrex.Error: SQLSTATE #{state}")

    for state <- shared["other_sqlstates"] ++ ~w(53300 42P01 40003 57014),
        do: assert(reason({:query, postgres(state)}) =~ @value)

    for {database, module, fields} <- [
          {:mysql, MyXQL.Error, &[mysql: %{code: &1}]},
          {:mongodb, Mongo.Error, &[code: &1]},
          {:mongodb, Mongo.WriteError, &[write_errors: [%{"code" => &1, "errmsg" => @value}]]},
          {:sql_server, Tds.Error, &[mssql: %{number: &1}]}
        ] do
      for number <- shared["#{database}"], error = exception(module, fields.(number)) do
        assert reason(error) == "#{inspect(module)}: error #{number}"
        assert facts(error) == %{types: [inspect(module)], number: number}
      end

      for number <- [1040, 9002],
          do: assert(reason({:query, exception(module, fields.(number))}) =~ @value)
    end
  end

  test "the reasons of wrappers, groups and ORMs have no values" do
    changeset = %{__struct__: Ecto.Changeset, changes: %{email: @value}}
    duplicate = %{"code" => 11_000, "errmsg" => @value}
    stopped = %{"code" => 91, "errmsg" => "shutdown", "op" => @value}
    postgrest = %{database_error_code: "22P02", req_body: @value}

    for {error, expected} <- [
          {%MatchError{term: {:error, postgres("23505")}}, "Postgrex.Error: SQLSTATE 23505"},
          {[{:ok, @value}, {:error, changeset}], "Ecto.Changeset"},
          {{:user, changeset, %{}}, "Ecto.Changeset"},
          {exception(Ecto.Query.CastError, value: @value), "Ecto.Query.CastError"},
          {exception(DBConnection.EncodeError, []), "DBConnection.EncodeError"},
          {{:error, :error, "22P02", :invalid, @value, []}, "SQLSTATE 22P02"},
          {{1366, "HY000", @value}, "error 1366"},
          {exception(Exqlite.Error, message: "datatype mismatch"),
           "Exqlite.Error: SQLITE_MISMATCH"},
          {%{__struct__: Supabase.Error, metadata: postgrest}, "Supabase.Error: SQLSTATE 22P02"},
          {%{__struct__: Mongo.BulkWriteResult, errors: [duplicate]},
           "Mongo.WriteError: error 11000"},
          {exception(Mongo.WriteError, write_errors: [duplicate, stopped]),
           "Mongo.WriteError: shutdown"},
          {[postgres("23505"), %DriverError{postgres: %{pg_code: "53300"}}],
           "Too many connections"}
        ],
        do: assert(reason(error) == expected)

    assert reason({:query, postgres("22023", "FATAL")}) =~ @value
    assert reason(postgres("23505"), %{classify: fn _ -> :own end}) =~ "SQLSTATE 23505"
    assert reason(postgres("23505"), %{reason: fn _ -> "own" end}) == "own"
  end

  test "a rejected caller gets a returned term, but not the message of a raised refusal" do
    error = %DriverError{postgres: %{pg_code: "22P02"}, message: @value}
    text = "Brama.DatabasesTest.DriverError: SQLSTATE 22P02"
    policy = %{classes: %{rules: %{inspect(DriverError) => %{max_attempts: 1}}}}
    for id <- ~w(returned raised), do: Brama.register("refusal-#{id}", policy: policy)
    Brama.call("refusal-returned", fn -> {:error, error} end)
    catch_error(Brama.call("refusal-raised", fn -> raise error end))

    for {id, expected} <- [returned: error, raised: text] do
      assert {:error, %{reason: ^expected}} = Brama.call("refusal-#{id}", fn -> :ok end)
      :ok = Brama.flush(30_000)
      assert {status, 0} = brama(["status", "refusal-#{id}", "--json"])
      assert status =~ text and not (status =~ @value)
    end
  end

  test "only a database's severity is fatal" do
    assert %{fatal: true} = facts({:connect, postgres("22023", "PANIC")})
    assert facts({:error, :fatal, "22023", :invalid, "", []}) == %{sqlstate: "22023", fatal: true}
    assert facts(%{severity: :fatal, cause: {:http, 404}}) == %{status: 404}
  end

  test "the errors of PostgREST and the items of a bulk request have facts" do
    assert facts(%{code: "23505", details: nil, hint: nil}) == %{sqlstate: "23505"}
    assert facts(%{"code" => "23505", "details" => "", "hint" => nil}) == %{sqlstate: "23505"}
    assert facts(%{code: "PGRST116", details: nil, hint: nil}) == %{codes: ["PGRST116"]}
    assert facts(%{code: "23505", details: nil}) == nil

    items = for status <- [400, 400, 503], do: exception(Snap.ResponseError, status: status)

    assert %{members: [%{status: 400}, %{status: 503}]} =
             facts(exception(Snap.BulkError, errors: items))
  end

  defp postgres(state, severity \\ "ERROR"),
    do: exception(Postgrex.Error, postgres: %{pg_code: state, severity: severity})

  defp exception(module, fields),
    do: Map.new([__struct__: module, __exception__: true, message: @value] ++ fields)

  defp facts(error), do: Classifier.of_verdict({:failure, error}).facts

  defp reason(error, options \\ %{}),
    do: Outcome.prepare(Classifier.of_verdict({:failure, error}, options)).reason.sent
end
