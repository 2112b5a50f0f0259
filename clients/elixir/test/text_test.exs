defmodule Brama.TextTest do
  use ExUnit.Case, async: true

  alias Brama.Text

  test "secrets are removed" do
    for {term, expected} <- [
          {"(https://bank/x?key=SECRET): timed out", "(https://bank/x): timed out"},
          {"https://bank/x?to=a@b&key=SECRET", "https://bank/x"},
          {"https://u:SECRET@bank/x?to=a@b&key=SECRET", "https://bank/x"},
          {"http://[::1]:80/a?to=a@b&key=SECRET", "http://[::1]:80/a"},
          {"http://me:SECRET@bank:80/x#SECRET", "http://bank:80/x"},
          {"redis://:SE/CR#ET?@cache:6379/0", "redis://cache:6379/0"},
          {"http://a/x;session=SECRET", "http://a/x"},
          {"[http://u:SECRET@a,http://u:SECRET@b/y]", "[http://a,http://b/y]"},
          {~S("http:\/\/u:SECRET@a\/b?k=SECRET"), ~S("http:\/\/a\/b")},
          {"https%3A%2F%2Fu%3ASECRET%40a%2Fb%3Fk%3DSECRET ż", "https%3A%2F%2Fa%2Fb ż"},
          {"GET /charge?key=SECRET: 500", "GET /charge: 500"},
          {[{"authorization", "Bearer SECRET"}], ~S([{"authorization", ""}])},
          {%{password: "SECRET"}, ~S(%{password: ""})},
          {"refused: http://me:#{String.duplicate("x", 9_000)}@bank", "refused: "}
        ],
        do: assert(Text.redacted(term) == expected)
  end

  test "other texts stay" do
    for text <- [
          "",
          "is it up? no: 50% of 3/4?",
          "mail me@example.com, at 12:30",
          "http://a/b@c."
        ],
        do: assert(Text.redacted(text) == text)
  end

  test "texts are valid and short" do
    assert Text.of("żżż", 5) == "żż"
    assert Text.of(<<?a, 255>>) == ~S("a\xFF")
  end
end
