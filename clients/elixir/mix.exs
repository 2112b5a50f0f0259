defmodule Brama.MixProject do
  use Mix.Project

  def project do
    [
      app: :brama,
      version: "0.12.0",
      description: "Circuit breakers that a fleet shares",
      elixir: "~> 1.15",
      elixirc_paths: paths(Mix.env())
    ]
  end

  def application do
    [mod: {Brama.Application, []}, extra_applications: [:logger, :crypto, :public_key, :ssl]]
  end

  defp paths(:test), do: ["lib", "conformance", "test/support"]
  defp paths(_), do: ["lib"]
end
