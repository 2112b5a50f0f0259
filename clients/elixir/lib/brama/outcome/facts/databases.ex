defmodule Brama.Outcome.Facts.Databases do
  @moduledoc false
  # Where the errors of database drivers keep their facts. Each function reads one term, which can
  # be anything.

  @max_number 2 ** 31 - 1
  # epgsql has atoms.
  @fatal ["FATAL", "PANIC", :fatal, :panic]

  @doc "Gives the errors of drivers the fields that the search reads. Other terms stay as they are."
  @spec normalize(term()) :: term()
  # The fields of a changeset are the program's data.
  def normalize(%{__struct__: Ecto.Changeset}),
    do: %{__struct__: Ecto.Changeset, __exception__: true}

  def normalize(%{__struct__: Redix.Error, message: message} = error) when is_binary(message) do
    [word | _] = :binary.split(message, " ")
    if word == String.upcase(word, :ascii), do: Map.put(error, :code, word), else: error
  end

  def normalize(%{__struct__: Exqlite.Error, message: message} = error),
    do: Map.put(error, :code, code(message))

  # Supabase's client keeps the fields of PostgREST under other names.
  def normalize(%{__struct__: Supabase.Error, metadata: %{database_error_code: code}} = error)
      when is_binary(code),
      do: Map.merge(error, %{code: code, details: nil, hint: nil})

  def normalize(%{__struct__: Mongo.BulkWriteResult, errors: [%{"code" => _} | _] = errors}),
    do: normalize(%{__struct__: Mongo.WriteError, __exception__: true, write_errors: errors})

  # The write errors of MongoDB are a group. The guard fails for an improper list.
  def normalize(%{write_errors: errors} = error) when length(errors) > 0 do
    members =
      for entry <- errors, uniq: true, do: %{errno: with(%{"code" => code} <- entry, do: code)}

    Map.put(error, :errors, members)
  end

  # The record of epgsql, and the tuple of MySQL/OTP.
  def normalize({:error, severity, code, _name, _message, _extra}) when is_binary(code),
    do: %{severity: severity, code: code}

  def normalize({number, <<_::binary-5>> = state, message})
      when is_integer(number) and is_binary(message),
      do: %{errno: number, sqlstate: state}

  def normalize(term), do: term

  @doc "The code for a message of Redis or SQLite. eredis and Exqlite keep only that message."
  @spec code(term()) :: String.t() | nil
  def code("WRONGTYPE " <> _), do: "WRONGTYPE"
  def code("datatype mismatch"), do: "SQLITE_MISMATCH"

  for kind <- ["UNIQUE", "FOREIGN KEY", "NOT NULL", "CHECK"] do
    def code(unquote(kind <> " constraint failed") <> _), do: "SQLITE_CONSTRAINT"
  end

  def code(_message), do: nil

  @spec sqlstate(term()) :: String.t() | nil
  def sqlstate(%{postgres: %{pg_code: code}}), do: valid(code)
  def sqlstate(%{sqlstate: code}), do: valid(code)
  def sqlstate(%{sql_state: code}), do: valid(code)
  def sqlstate(%{severity: _, code: code}), do: valid(code)
  def sqlstate(%{details: _, hint: _, code: code}), do: valid(code)
  def sqlstate(%{"details" => _, "hint" => _, "code" => code}), do: valid(code)
  def sqlstate(_term), do: nil

  @doc "Whether PostgreSQL has ended the session. A program's own severity has no SQLSTATE."
  @spec fatal?(term()) :: boolean()
  def fatal?(%{postgres: %{severity: severity}}), do: severity in @fatal
  def fatal?(%{severity: severity} = error), do: severity in @fatal and sqlstate(error) != nil
  def fatal?(_term), do: false

  defp valid(<<_::binary-5>> = code) do
    if Enum.all?(:binary.bin_to_list(code), &(&1 in ?0..?9 or &1 in ?A..?Z)),
      do: :binary.copy(code)
  end

  defp valid(_code), do: nil

  @doc "The driver's own number of the error."
  @spec number(term()) :: pos_integer() | nil
  def number(%{mysql: %{code: number}}) when number in 1..@max_number, do: number
  def number(%{mssql: %{number: number}}) when number in 1..@max_number, do: number
  def number(%{errno: number}) when number in 1..@max_number, do: number
  def number(%{__exception__: true, code: number}) when number in 1..@max_number, do: number
  def number(_term), do: nil
end
