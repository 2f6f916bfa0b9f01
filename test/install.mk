# The checks with other toolchains and other versions of torch. The Makefile includes this file.

## Installation
.PHONY: install-oldest install-debian install-conda torch-oldest torch-newest

install-oldest: ## make demo, make test and pip install as a user in a new root file system, with the oldest supported tools; needs root
install-debian: ## the same with the tools of Debian unstable
install-conda: ## the same with the newest tools of conda-forge
install-oldest install-debian install-conda:
	scripts/ci/installcheck.sh $(@:install-%=%)

torch-oldest: ## the Python side of the installed wheel with the oldest supported torch
torch-newest: ## the same with the newest torch
torch-oldest torch-newest: wheel
	scripts/ci/torchcheck.sh $(@:torch-%=%)
