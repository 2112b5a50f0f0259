# The JDK and the Maven of `check` and of the examples. For `source`, from the project's folder.

java_target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/java

# `conda_install FOLDER PACKAGE..`: fails without a conda program, or if BRAMA_INSTALL is `no`.
conda_install() {
  local conda
  conda=$(command -v micromamba || command -v mamba || command -v conda) || return 1
  [ "${BRAMA_INSTALL:-}" != no ] || return 1
  echo "installing ${*:2} into $1 ..." >&2
  "$conda" create --quiet --yes --prefix "$1" --channel conda-forge "${@:2}" >&2 || exit
}

# `jdk_home VERSION`: prints the folder of a JDK of this major version. Installs one if it can.
jdk_home() {
  local ca home own=$java_target/jdk-$1
  for home in "${JAVA_HOME:-}" /usr/lib/jvm/* "$own/lib/jvm"; do
    if [ -x "$home/bin/javac" ] && grep -qs "^JAVA_VERSION=\"$1[.\"]" "$home/release"; then
      echo "$home"
      return
    fi
  done
  conda_install "$own" "openjdk=$1" || return 1
  # Unlike a JDK of the system, this one lacks the local CAs that a proxy or a mirror can need.
  for ca in /usr/local/share/ca-certificates/*.crt; do
    [ ! -e "$ca" ] || "$own/lib/jvm/bin/keytool" -importcert -noprompt -cacerts -storepass changeit \
      -alias "$ca" -file "$ca" >&2
  done
  echo "$own/lib/jvm"
}

# Whether JDK 17 and Maven are there. Installs them if it can, and puts them on the PATH.
have_java() {
  local home
  home=$(jdk_home 17) || return 1
  export JAVA_HOME=$home PATH=$home/bin:$PATH:$java_target/maven/bin
  command -v mvn > /dev/null || conda_install "$java_target/maven" --no-deps maven=3.9
}

# `maven ARGUMENT..`: Maven for all modules, which prints only problems.
maven() {
  # --quiet would hide the warnings of the compiler.
  mvn --batch-mode -Dorg.slf4j.simpleLogger.defaultLogLevel=warn --file clients/java/pom.xml "$@"
}
