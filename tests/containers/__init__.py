"""The images and the manual's Compose files, in real containers. Only `make test-containers` runs these tests."""
