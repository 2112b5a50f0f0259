defmodule Brama.Decorator do
  @moduledoc """
  Guards functions with a circuit.

      use Brama.Decorator

      @decorate circuit_breaker(identifier: "payment_api")
      def charge(order), do: PaymentAPI.charge(order)

  Besides `:identifier`, it takes the options of `Brama.call/3`. They are evaluated at each call,
  and can use the function's arguments. A clause without a decorator inherits that of the first
  clause. `@decorate_all` applies to all functions after it.

  The package `decorator` is not needed. If a module also uses decorators of that package, the
  package applies this one too, with its own limitations: see the migration page.
  """

  # Elixir has no decorators, and a compiled function cannot be wrapped in place. So this module
  # uses two compiler callbacks:
  #
  #   1. `__on_definition__/6` records the source of each clause, with the decorators above it.
  #   2. `__before_compile__/1` deletes each decorated function, and defines its clauses again with
  #      their bodies inside `Brama.call/3`.
  #
  # The usual way, `defoverridable`, would change what `super` means in a decorated function.

  alias Brama.Outcome.Response

  defmacro __using__(_opts) do
    quote do
      import Brama.Decorator, only: [circuit_breaker: 1]

      for name <- [:decorate, :decorate_all, :brama_clauses],
          do: Module.register_attribute(__MODULE__, name, accumulate: true)

      @on_definition Brama.Decorator
      @before_compile Brama.Decorator
    end
  end

  @doc "The value for `@decorate`."
  defmacro circuit_breaker(opts), do: Macro.escape({__MODULE__, :circuit_breaker, [opts]})

  @doc false
  @spec circuit_breaker(Macro.t(), Macro.t(), term()) :: Macro.t()
  # Wraps a body in a guarded call. The package `decorator` requires this name and signature.
  def circuit_breaker(opts, body, _context) do
    quote do
      opts = unquote(opts)
      Brama.call(Keyword.fetch!(opts, :identifier), fn -> unquote(body) end, opts)
    end
  end

  @doc """
  `:ok` and `{:ok, ..}` are successes, and `{:error, reason}` is a failure. If that reason is a text,
  the verdict has the option `stated: false`, which keeps the text in this VM.

  A response of `:httpc`, Req, Finch, Tesla, HTTPoison or hackney has the verdict of
  `Brama.HTTP.error_handler/1`, also without `:ok`.

  Other results are ignored. In a probe, a guarded call takes them as successes, unless they look
  like errors: `:error`, `:timeout`, `:ignore`, an exception, or a tuple of `:error` or `:exit`.
  `{:deny, _}`, `:full` and `:blown` of local limiters are no successes either.
  """
  @spec default_error_handler(term()) :: Brama.Outcome.verdict()
  def default_error_handler(result), do: Response.of_known(result) || by_tag(result)

  defp by_tag(result) when result == :ok when elem(result, 0) == :ok, do: :success

  defp by_tag({:error, text}) when is_binary(text),
    do: {:failure, text, stated: false}

  defp by_tag({:error, reason}), do: {:failure, reason}
  defp by_tag(_), do: :ignore

  @doc "Registers a circuit, unless this VM has done so."
  @spec ensure_registered(Brama.id()) :: :ok
  def ensure_registered(identifier) do
    _ = Brama.register(identifier)
    :ok
  end

  @doc false
  @spec __on_definition__(Macro.Env.t(), atom(), atom(), list(), list(), keyword() | nil) ::
          term()
  # Step 1: records the source of a clause. `body` is `nil` for a function head without a body.
  def __on_definition__(%{module: module} = env, _kind, name, args, guards, body) do
    if not uses_decorator_package?(module) do
      decorators =
        Module.delete_attribute(module, :decorate) ++ Module.get_attribute(module, :decorate_all)

      options = Enum.map(decorators, fn {__MODULE__, :circuit_breaker, [opts]} -> opts end)
      [options, args, guards, body] = inline_attributes([options, args, guards, body], module)
      clause = %{name: name, env: env, options: options, args: args, guards: guards, body: body}
      Module.put_attribute(module, :brama_clauses, clause)
    end
  end

  # That package reads `@decorate` itself, and calls `circuit_breaker/3` for each clause.
  defp uses_decorator_package?(module),
    do: List.keymember?(Module.get_attribute(module, :on_definition), Decorator.Decorate, 0)

  # Step 2 runs at the end of the module, where an attribute can have another value. So each read of
  # an attribute is replaced by its current value.
  defp inline_attributes(code, module) do
    Macro.prewalk(code, fn
      {:@, _, [{name, _, context}]} = read when is_atom(name) and is_atom(context) ->
        if Module.has_attribute?(module, name),
          do: Macro.escape(Module.get_attribute(module, name)),
          else: read

      other ->
        other
    end)
  end

  # Step 2: replaces each function that has a decorated clause. The shorter arities that Elixir has
  # generated for default arguments stay, and call the new clauses.
  defmacro __before_compile__(%{module: module}) do
    newest_first = Module.delete_attribute(module, :brama_clauses)

    for {function, recorded} <- Enum.group_by(newest_first, &{&1.name, length(&1.args)}),
        Enum.any?(recorded, &decorated?/1),
        {:v1, kind, _meta, compiled} <- [Module.get_definition(module, function)],
        clauses = clauses_in_effect(recorded, length(compiled), []),
        Enum.any?(clauses, &decorated?/1) do
      Module.delete_definition(module, function)

      for clause <- clauses, clause.body != nil do
        options = if decorated?(clause), do: clause.options, else: hd(clauses).options
        # The clause's environment has the aliases and imports that applied where it was written.
        Code.eval_quoted(guarded_clause(kind, clause, options), [], %{clause.env | function: nil})
      end
    end

    nil
  end

  defp decorated?(clause), do: clause.options != []

  # Takes the newest `count` clauses and their function head, and returns them in source order.
  # Older ones were replaced through `defoverridable`, such as the defaults of `use GenServer`.
  defp clauses_in_effect([%{body: nil} = head | older], count, found),
    do: clauses_in_effect(older, count, [head | found])

  defp clauses_in_effect([clause | older], count, found) when count > 0,
    do: clauses_in_effect(older, count - 1, [clause | found])

  defp clauses_in_effect(_older, _count, found), do: found

  # Builds `def name(args) when guards, do: Brama.call(.., fn -> body end, ..)`, or the same `defp`.
  # A `rescue` or `after` of the clause stays outside the guarded call.
  defp guarded_clause(kind, clause, options) do
    meta = [line: clause.env.line]
    call = {clause.name, meta, Enum.map(clause.args, &without_default/1)}
    head = Enum.reduce(Enum.reverse([call | clause.guards]), &{:when, [], [&1, &2]})
    guarded = List.foldr(options, clause.body[:do], &circuit_breaker(&1, &2, nil))
    {{:., [], [Kernel, kind]}, meta, [head, Keyword.replace!(clause.body, :do, guarded)]}
  end

  defp without_default({:\\, _meta, [pattern, _default]}), do: pattern
  defp without_default(pattern), do: pattern
end
