# A tag builds all artifacts. Each publish job runs only if its repository variable is set (CONTRIBUTING.md).
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  wheels:
    runs-on: ${{ matrix.os }}
    strategy:
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/setup
      - run: make wheels
      - uses: actions/upload-artifact@v6
        with:
          name: package-${{ matrix.os }}
          path: dist/wheels/

  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/setup
      - run: make check-tag package image chart docs
        env:
          TAG: ${{ github.ref_name }}
      - uses: actions/upload-artifact@v6
        with:
          name: package-source
          path: dist/*.tar.gz
      - uses: actions/upload-artifact@v6
        with:
          name: chart
          path: dist/chart/
      - uses: actions/upload-pages-artifact@v5
        with:
          path: build/docs/

  publish-packages:
    if: vars.PUBLISH_PYPI == 'true'
    needs: [ci, wheels, build]
    runs-on: ubuntu-24.04
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: package-*
          merge-multiple: true
          path: dist/
      - uses: pypa/gh-action-pypi-publish@release/v1

  publish-image-and-chart:
    if: vars.PUBLISH_REGISTRY != ''
    needs: [ci, wheels, build]
    runs-on: ubuntu-24.04
    environment: registry
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/setup
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - uses: docker/login-action@v4
        with:
          registry: ${{ vars.PUBLISH_REGISTRY }}
          username: ${{ secrets.REGISTRY_USERNAME }}
          password: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make push
        env:
          REGISTRY: ${{ vars.PUBLISH_REGISTRY }}/${{ vars.PUBLISH_NAMESPACE || github.repository_owner }}

  publish-site:
    if: vars.PUBLISH_PAGES == 'true'
    needs: [ci, wheels, build]
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      id-token: write
      pages: write
    steps:
      - uses: actions/deploy-pages@v5
