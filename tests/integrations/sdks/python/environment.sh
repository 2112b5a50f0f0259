# Installs the libraries, and sets `python` to a command that has them and the client.
source scripts/common.sh
python_environment tests/integrations/sdks/python/requirements.txt
python=$tool/bin/python
export PYTHONPATH=$PWD/clients/python/src:$PWD/tests/conformance:$PWD/tests/integrations/sdks:$PWD/tests/integrations/sdks/python

# No library may find the accounts or the proxies of this machine.
unset "${!AWS_@}" "${!OPENAI_@}" "${!ANTHROPIC_@}" "${!CELERY_@}"
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_DEFAULT_REGION=eu-west-1
export OPENAI_API_KEY=test ANTHROPIC_API_KEY=test NO_PROXY='*' no_proxy='*'

# `with_servers MODULE ARGUMENT..`: runs a module that starts a node and Redis.
with_servers() {
  need redis-server
  need_brama
  new_tmpdir
  trap 'rm -rf "$TMPDIR"' EXIT
  "$python" -m "python_sdks.$1" "${@:2}"
}
