defmodule Brama.Decorator do
  @moduledoc """
  Guards functions with a circuit.

      use Brama.Decorator

      @decorate circuit_breaker(identifier: "payment_api")
      def charge(order), do: PaymentAPI.charge(order)

  Beside `:identifier`, it takes the options of `Brama.call/3`. They are evaluated at each call, and
  can use the function's arguments. A clause without a decorator has that of the first clause.
  `@decorate_all` applies to all functions after it.

  The package `decorator` is not needed. In a module that also uses decorators of that package, it
  applies this one, too, and its limits hold: see the migration page.
  """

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
  def __on_definition__(%{module: module} = env, _kind, name, args, guards, body) do
    if not List.keymember?(Module.get_attribute(module, :on_definition), Decorator.Decorate, 0) do
      decorators =
        Module.delete_attribute(module, :decorate) ++ Module.get_attribute(module, :decorate_all)

      options = Enum.map(decorators, fn {__MODULE__, :circuit_breaker, [opts]} -> opts end)
      code = inline_attributes([options, args, guards, body], module)
      Module.put_attribute(module, :brama_clauses, {{name, length(args)}, {env, code}})
    end
  end

  # Replaces the clauses of each decorated function. Each new clause is compiled with the aliases
  # and imports of the old one, and `super` keeps its meaning. The functions for default arguments
  # stay, and call the new clauses.
  defmacro __before_compile__(%{module: module}) do
    recorded = module |> Module.delete_attribute(:brama_clauses) |> Enum.reverse()

    for {function, recorded} <- Enum.group_by(recorded, &elem(&1, 0), &elem(&1, 1)),
        Enum.any?(recorded, &decorated?/1),
        {:v1, kind, _, defined} <- [Module.get_definition(module, function)],
        clauses = last_clauses(Enum.reverse(recorded), length(defined), []),
        Enum.any?(clauses, &decorated?/1) do
      [{_, [inherited | _]} | _] = clauses
      Module.delete_definition(module, function)

      for {env, [options, args, guards, body]} <- clauses, body != nil do
        body = Keyword.update!(body, :do, &keep_overridden(&1, defined))

        definition =
          redefine(kind, elem(function, 0), {env, [options, args, guards, body]}, inherited)

        Code.eval_quoted(definition, [], %{env | function: nil})
      end
    end

    nil
  end

  defp decorated?({_env, [options | _]}), do: options != []

  # The clauses in effect, with their head. Earlier clauses were overridden, such as the defaults
  # of `use GenServer`.
  defp last_clauses([{_, [_, _, _, body]} = clause | earlier], count, found)
       when count > 0 or body == nil,
       do: last_clauses(earlier, if(body, do: count - 1, else: count), [clause | found])

  defp last_clauses(_earlier, _count, found), do: found

  # Before Elixir 1.18, the deletion of a function also removes the hidden one that its `super`
  # calls, unless the new clauses refer to that.
  defp keep_overridden(code, defined) do
    for {_meta, _args, _guards, expanded} <- defined,
        {:super, meta, args} when is_list(args) <- Macro.prewalker(expanded),
        {:defp, name} <- [meta[:super]],
        reduce: code do
      code ->
        quote do
          _ = &(unquote(Macro.var(name, nil)) / unquote(length(args)))
          unquote(code)
        end
    end
  end

  defp redefine(kind, name, {%{line: line}, [options, args, guards, body]}, inherited) do
    args = Enum.map(args, &with({:\\, _, [pattern, _default]} <- &1, do: pattern))
    options = Enum.reverse(if options == [], do: inherited, else: options)

    head =
      Enum.reduce(Enum.reverse([{name, [line: line], args} | guards]), &{:when, [], [&1, &2]})

    guarded = Enum.reduce(options, body[:do], &circuit_breaker(&1, &2, nil))
    {{:., [], [Kernel, kind]}, [line: line], [head, Keyword.replace!(body, :do, guarded)]}
  end

  # Clauses are defined again at the end of the module, where attributes can have other values.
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
end
