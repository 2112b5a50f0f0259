# Runs the tests of a release, which are in the current folder, against the client in the code path.
# The argument is the file of exceptions, whose lines are `NAME: why`.

[exceptions] = System.argv()
lines = Regex.scan(~r/^([^#].*): /m, File.read!(exceptions))

Mix.start()
# The node of the tests ends with this process, so they cannot run at the exit.
ExUnit.start(autorun: false)
# The release has its own helpers, with the names of the current ones.
Code.put_compiler_option(:ignore_module_conflict, true)
Enum.each(Path.wildcard("test/support/*.ex") ++ ["test/test_helper.exs"], &Code.require_file/1)
ExUnit.configure(exclude: for([_, name] <- lines, do: {:test, :"test #{name}"}))
Enum.each(Path.wildcard("test/*_test.exs"), &Code.require_file/1)
System.halt(min(ExUnit.run().failures, 1))
