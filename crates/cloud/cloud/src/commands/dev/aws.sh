#!/bin/sh
# Written by `casemate-cloud dev`. AWS CLIs before 1.29 and 2.13 ignore AWS_ENDPOINT_URL, and would call Amazon.
set -f
IFS=: others=
for directory in $PATH; do
    # shellcheck disable=SC3013  # every shell on Linux has -ef
    [ "$directory/aws" -ef "$0" ] || others=${others:+$others:}$directory
done
PATH=$others
if ! command -v aws >/dev/null; then
    echo "aws: the AWS CLI is not installed" >&2
    exit 127
fi
exec aws ${AWS_ENDPOINT_URL:+"--endpoint-url=$AWS_ENDPOINT_URL"} "$@"
