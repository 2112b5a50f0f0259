defmodule Brama.MixProject do
  use Mix.Project

  def project do
    [
      app: :brama,
      version: "0.15.0",
      description: "Circuit breakers that a fleet shares",
      elixir: "~> 1.18",
      elixirc_paths: paths(Mix.env()),
      deps: deps(Mix.env()),
      docs: [main: "Brama"]
    ]
  end

  def application do
    [mod: {Brama.Application, []}, extra_applications: [:logger, :crypto, :public_key, :ssl]]
  end

  # Mix needs Hex for each declared package, so only `MIX_ENV=docs` declares ExDoc.
  defp deps(:docs), do: [{:ex_doc, "~> 0.34", only: :docs, runtime: false}]
  defp deps(_), do: []

  defp paths(:test), do: ["lib", "conformance", "test/support"]
  defp paths(_), do: ["lib"]
end
