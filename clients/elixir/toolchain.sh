# The environment of `check` and of the conformance driver. For `source`, from the project's folder.

elixir_target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/elixir
export PATH=$elixir_target/toolchain/bin:$PATH
export MIX_BUILD_ROOT=$elixir_target/build MIX_ENV=test LC_ALL=C.UTF-8
# Idle schedulers would spin, and take the processor from the nodes.
export ERL_FLAGS="+sbwt none +sbwtdcpu none +sbwtdio none"
