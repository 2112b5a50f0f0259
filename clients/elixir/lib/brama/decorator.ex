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
  applies this one, too.
  """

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

  @doc "`{:ok, _}` is a success and `{:error, reason}` a failure. Other results are ignored."
  @spec default_error_handler(term()) :: Brama.Outcome.verdict()
  def default_error_handler({:ok, _}), do: :success
  def default_error_handler({:error, reason}), do: {:failure, reason}
  def default_error_handler(_), do: :ignore

  @doc "Registers a circuit, unless this VM has done so."
  @spec ensure_registered(Brama.id()) :: :ok
  def ensure_registered(identifier) do
    _ = Brama.register(identifier)
    :ok
  end

  @doc false
  @spec __on_definition__(Macro.Env.t(), atom(), atom(), list(), list(), keyword() | nil) ::
          term()
  def __on_definition__(%{module: module} = env, kind, name, args, guards, body) do
    if not List.keymember?(Module.get_attribute(module, :on_definition), Decorator.Decorate, 0) do
      decorators =
        Module.delete_attribute(module, :decorate) ++ Module.get_attribute(module, :decorate_all)

      options = Enum.map(decorators, fn {__MODULE__, :circuit_breaker, [opts]} -> opts end)
      code = inline_attributes([options, args, guards, body], module)
      Module.put_attribute(module, :brama_clauses, {{kind, name, length(args)}, {env.line, code}})
    end
  end

  defmacro __before_compile__(env) do
    clauses = env.module |> Module.delete_attribute(:brama_clauses) |> Enum.reverse()

    for {{_kind, name, arity} = function, clauses} <-
          Enum.group_by(clauses, &elem(&1, 0), &elem(&1, 1)),
        Enum.any?(clauses, fn {_, [options | _]} -> options != [] end) do
      [{_, [inherited, args | _]} | _] = clauses
      required = Enum.count(args, &(not match?({:\\, _, _}, &1)))

      quote do
        defoverridable unquote(for arity <- required..arity, do: {name, arity})
        unquote_splicing(Enum.map(clauses, &redefine(function, &1, inherited)))
      end
    end
  end

  defp redefine({kind, name, _}, {line, [_, args, _, nil]}, _inherited),
    do: {kind, [line: line], [{name, [line: line], args}]}

  defp redefine({kind, name, _}, {line, [options, args, guards, body]}, inherited) do
    options = Enum.reverse(if options == [], do: inherited, else: options)

    head =
      Enum.reduce(Enum.reverse([{name, [line: line], args} | guards]), &{:when, [], [&1, &2]})

    guarded = Enum.reduce(options, body[:do], &circuit_breaker(&1, &2, nil))
    {kind, [line: line], [head, Keyword.replace!(body, :do, guarded)]}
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
