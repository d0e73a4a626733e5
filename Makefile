# Each target runs a script in scripts/, which documents the details.
.PHONY: demo check test test-long stress lint guests client book bench fuzz vm release dist

demo:            ## the demo, in a temporary directory (KEEP=1 leaves the node running)
	@scripts/demo

check:           ## formatting, rules of the source tree, links of the manual
	@scripts/check

test:            ## what CI runs: check, lints, tests, the demo; TEST=WORD runs only tests with that word in their name
	@scripts/test $(TEST)

test-long:       ## everything that is too slow for `make test`; PART=NAME runs one part
	@scripts/test-long $(PART)

stress:          ## repeats the tests with TEST=WORD in their name, with a busy CPU and a slow disk (RUNS=50)
	@scripts/stress $(TEST)

lint:            ## check, clippy on all targets and on the smallest build, and the other linters
	@scripts/lint

guests:          ## the WebAssembly examples: guest-examples/target/<target>/release/*.wasm
	@scripts/guests

client:          ## on macOS, builds and tries the client; elsewhere, type-checks it for macOS
	@scripts/check-client

book:            ## the manual as a site with search, in target/book
	@scripts/book

bench:           ## measures this machine and writes docs/reference/performance.md; BEFORE=release compares with the last release instead
	@scripts/bench

fuzz:            ## corrupted input and simulated clusters with new seeds
	@scripts/test-long fuzz simulation

vm:              ## tests that depend on the host, in virtual machines with Debian 12, Debian 13 and the development suite
	@scripts/vm

release:         ## the binary that `cargo install` builds
	@scripts/release

dist:            ## that binary and its packages; TARGET=aarch64-unknown-linux-gnu (armv7-…, s390x-…, x86_64-…) for another architecture
	@scripts/release dist
