# Installs the tools of the tests. A part of scripts/common.sh.

is_installed() {
  case $1 in
    awscli) aws --version ;;
    dnsmasq-base) command -v dnsmasq ;;
    iproute2) command -v ip ;;
    libnginx-mod-http-echo) [ -e /usr/lib/nginx/modules/ngx_http_echo_module.so ] ;;
    libnss-wrapper) compgen -G '/usr/lib/*/libnss_wrapper.so' ;;
    nftables) command -v nft ;;
    nodejs) command -v node ;;
    php-cli) command -v php ;;
    php-curl) php --re curl ;;
    postgresql) compgen -G '/usr/lib/postgresql/*/bin/initdb' ;;
    python3-venv) python3 -c 'import venv, ensurepip' ;;
    tinyproxy-bin) command -v tinyproxy ;;
    *) command -v "$1" ;;
  esac > /dev/null 2>&1
}

# `have PACKAGE..`: whether the programs of these Debian packages are there. Root installs missing
# ones, unless BRAMA_INSTALL is `no`.
have() {
  local package missing=()
  # While another step installs packages, a program can be there without its libraries.
  [ ! -r /var/lib/apt ] || flock --shared /var/lib/apt true
  for package in "$@"; do is_installed "$package" || missing+=("$package"); done
  [ ${#missing[@]} != 0 ] || return 0
  [ "${BRAMA_INSTALL:-}" != no ] && [ "$(id -u)" = 0 ] && is_installed apt-get || return 1
  echo "installing ${missing[*]} (apt-get install) ..."
  # The steps of scripts/test install at the same time, and apt-get does not wait.
  flock /var/lib/apt apt-get update -qq > /dev/null &&
    DEBIAN_FRONTEND=noninteractive flock /var/lib/apt apt-get install -y -qq "${missing[@]}" > /dev/null
}

# `need PACKAGE..`: like `have`, but ends the script as skipped if one is missing.
need() {
  have "$@" && return
  skip "$0" "it needs programs (Debian: apt-get install $*)"
  exit 0
}

# `install_tool NAME COMMAND..`: sets `tool` to a folder in the cache. COMMAND fills it once, and
# prints the versions that it has installed. All clones share it, so NAME must have the version.
install_tool() {
  tool=$cache/tools/$1
  [ ! -e "$tool/installed" ] || return 0
  mkdir -p "$cache/tools"
  (
    flock 9
    [ ! -e "$tool/installed" ] || exit 0
    echo "installing $tool ..." >&2
    rm -rf --one-file-system "$tool"
    versions=$("${@:2}") && echo "$versions" > "$tool/installed"
  ) 9> "$tool.lock"
}

# `python_environment REQUIREMENTS`: sets `tool` to an environment with these packages from PyPI.
python_environment() {
  need python3-venv
  install_tool "python-$({ python3 -VV; cat "$1"; } | digest)" fill_from_pypi "$1"
}

fill_from_pypi() {
  local pip=("$tool/bin/pip" --disable-pip-version-check)
  # The bytecode that pip would write is not read with PYTHONPYCACHEPREFIX.
  python3 -m venv "$tool" >&2 && "${pip[@]}" install --quiet --no-compile -r "$1" >&2 && "${pip[@]}" freeze
}

# `conda_environment PACKAGE..`: sets `tool` to an environment with these packages from conda-forge.
# Fails if it is missing and cannot be installed: without a conda program, or with BRAMA_INSTALL=no.
conda_environment() {
  local name conda
  name=${1%%=*}-$(digest <<< "$*")
  if [ ! -e "$cache/tools/$name/installed" ]; then
    conda=$(command -v micromamba || command -v mamba || command -v conda) || return 1
    [ "${BRAMA_INSTALL:-}" != no ] || return 1
  fi
  install_tool "$name" fill_from_conda "${conda:-}" "$@" || exit
}

fill_from_conda() {
  "$1" create --quiet --yes --prefix "$tool" --channel conda-forge "${@:2}" >&2 && ls "$tool/conda-meta"
}

# `have_conda PACKAGE..`: like `conda_environment`, and puts its programs first on the PATH.
have_conda() {
  conda_environment "$@" && PATH=$tool/bin:$PATH
}
