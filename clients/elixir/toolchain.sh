# The environment of `check` and of the conformance driver. For `source`, after scripts/common.sh.

# `check` sets ELIXIR_PACKAGES to the packages of another runtime, which has its own build.
elixir_target=$target/elixir${ELIXIR_PACKAGES:+-$(digest <<< "$ELIXIR_PACKAGES")}
read -ra elixir_packages <<< "${ELIXIR_PACKAGES:-elixir=1.19.5 erlang=28.5}"
# The Elixir that `check` has installed, if any.
BRAMA_INSTALL=no have_conda "${elixir_packages[@]}" || true
export MIX_BUILD_ROOT=$elixir_target/build MIX_ENV=test LC_ALL=C.UTF-8
# Idle schedulers would spin, and take the processor from the nodes.
export ERL_FLAGS="+sbwt none +sbwtdcpu none +sbwtdio none"
