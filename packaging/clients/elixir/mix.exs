defmodule Trial.MixProject do
  use Mix.Project

  def project, do: [app: :trial, version: "0.1.0", deps: [{:brama, path: "brama"}]]
end
