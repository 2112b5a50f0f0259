# The JDK and the Maven of `check` and of the examples. For `source`, after scripts/common.sh.

java_target=$target/java

# `jdk_home VERSION`: prints the folder of a JDK of this major version. Installs one if it can.
jdk_home() {
  local ca home
  for home in "${JAVA_HOME:-}" /usr/lib/jvm/*; do
    if [ -x "$home/bin/javac" ] && grep -qs "^JAVA_VERSION=\"$1[.\"]" "$home/release"; then
      echo "$home"
      return
    fi
  done
  conda_environment "openjdk=$1" || return 1
  # Unlike a JDK of the system, this one lacks the local CAs that a proxy or a mirror can need.
  for ca in /usr/local/share/ca-certificates/*.crt; do
    local options=(-cacerts -storepass changeit -alias "$ca") keytool=$tool/lib/jvm/bin/keytool
    [ ! -e "$ca" ] || "$keytool" -list "${options[@]}" &> /dev/null ||
      "$keytool" -importcert -noprompt "${options[@]}" -file "$ca" >&2
  done
  echo "$tool/lib/jvm"
}

# Whether JDK 25 and Maven are there. Installs them if it can, and puts them on the PATH.
have_java() {
  local home
  home=$(jdk_home 25) || return 1
  export JAVA_HOME=$home PATH=$home/bin:$PATH
  command -v mvn > /dev/null || have_conda maven=3.10 --no-deps
}

# `maven ARGUMENT..`: Maven for all modules, which prints only problems.
maven() {
  # --quiet would hide the warnings of the compiler.
  mvn --batch-mode -Dorg.slf4j.simpleLogger.defaultLogLevel=warn --file clients/java/pom.xml "$@"
}
