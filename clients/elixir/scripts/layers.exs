# Fails if a file depends on a layer that its own layer must not know. REFERENCE.md has the layers.
#
#   elixir layers.exs GRAPH EBIN
#
# GRAPH is the JSON of `mix xref graph`, which has calls, structs and macros. It lacks typespecs and
# the modules of Elixir and OTP, so the check reads these from the compiled modules in EBIN.
defmodule Layers do
  @may_use %{
    "base" => ~w(base),
    "outcome" => ~w(base outcome),
    "admission" => ~w(base outcome admission),
    "transport" => ~w(base transport),
    "session" => ~w(base outcome admission transport session),
    "api" => ~w(base outcome admission transport session api)
  }

  # These modules have public names, so they are outside the folders of their layers.
  @public %{
    "error.ex" => "base",
    "log.ex" => "base",
    "policy.ex" => "base",
    "status.ex" => "base",
    "outcome.ex" => "outcome",
    "permit.ex" => "admission"
  }

  # A public type that the public type of a status names.
  @shared_types [{Brama, :id}]

  @spec main([Path.t()]) :: :ok
  def main([graph, ebin]) do
    edges =
      for {from, targets} <- JSON.decode!(File.read!(graph)), {to, _} <- targets, do: {from, to}

    beams = Enum.map(Path.wildcard("#{ebin}/*.beam"), &File.read!/1)
    sources = Map.new(beams, &source/1)

    typed =
      for beam <- beams,
          {module, _} = type <- remote_types(beam),
          type not in @shared_types and is_map_key(sources, module),
          do: {elem(source(beam), 1), sources[module]}

    upward =
      for {"lib/" <> _ = from, to} <- Enum.uniq(edges ++ typed),
          layer(to) not in Map.fetch!(@may_use, layer(from)),
          do: "#{from}: #{layer(from)} must not depend on #{to}"

    problems = upward ++ Enum.flat_map(beams, &forbidden_calls/1)
    Enum.each(Enum.sort(problems), &IO.puts(:stderr, &1))
    if problems == [], do: :ok, else: exit({:shutdown, 1})
  end

  @spec layer(Path.t()) :: String.t() | nil
  defp layer(file) do
    case Path.split(file) do
      ["lib", "brama", folder, _ | _] -> folder
      ["lib", "brama", name] -> Map.get(@public, name, "api")
      ["lib", _] -> "api"
      _ -> nil
    end
  end

  @spec source(binary()) :: {module(), Path.t()}
  defp source(beam) do
    {:ok, {module, [compile_info: info]}} = :beam_lib.chunks(beam, [:compile_info])
    {module, Path.relative_to_cwd(to_string(info[:source]))}
  end

  @spec remote_types(binary()) :: [{module(), atom()}]
  defp remote_types(beam) do
    for fetch <- [:fetch_types, :fetch_specs, :fetch_callbacks],
        type <- types_in(apply(Code.Typespec, fetch, [beam])),
        do: type
  end

  @spec types_in(term()) :: [{module(), atom()}]
  defp types_in({:remote_type, _, [{:atom, _, module}, {:atom, _, name}, arguments]}),
    do: [{module, name} | types_in(arguments)]

  defp types_in(term) when is_tuple(term), do: types_in(Tuple.to_list(term))
  defp types_in(term) when is_list(term), do: Enum.flat_map(term, &types_in/1)
  defp types_in(_term), do: []

  @spec forbidden_calls(binary()) :: [String.t()]
  defp forbidden_calls(beam) do
    {_, file} = source(beam)
    {:ok, {_, [imports: imports]}} = :beam_lib.chunks(beam, [:imports])

    for {module, function, _arity} <- imports,
        call = "#{inspect(module)}.#{function}",
        forbidden?(layer(file), call),
        do: "#{file}: #{layer(file)} must not call #{call}"
  end

  @spec forbidden?(String.t() | nil, String.t()) :: boolean()
  defp forbidden?("outcome", call), do: network?(call)
  defp forbidden?("admission", call), do: network?(call) or new_process?(call)
  defp forbidden?(_layer, _call), do: false

  @spec network?(String.t()) :: boolean()
  defp network?(call), do: call =~ ~r/^:(gen_tcp|gen_udp|socket|ssl|inet|httpc)\./

  @spec new_process?(String.t()) :: boolean()
  defp new_process?(call),
    do:
      call =~ ~r/^(Task|Agent|(Dynamic)?Supervisor|:proc_lib)\.|\.(spawn|start(_link|_monitor)?$)/
end

Layers.main(System.argv())
