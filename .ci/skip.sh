# skip REASON: name a check that cannot run. With CI=true that is a failure, because nobody reads
# the output of a run that passes.
skip() {
    if [ "${CI:-}" = true ]; then
        echo "failed, because CI=true allows no check to be skipped: $1" >&2
        exit 1
    fi
    echo "skipped: $1"
}
