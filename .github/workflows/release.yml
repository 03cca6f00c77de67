# Publishes a tag to PyPI, GitHub's container registry and GitHub's releases. It uses no stored token: PyPI trusts this
# workflow's identity. Started by hand, it only checks and builds. docs/contributing/releasing.md describes the setup.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: release-${{ github.ref }}
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0 # The upgrade test builds earlier commits.
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - uses: $/.github/actions/toolchains
      - run: sudo --preserve-env env "PATH=$PATH" .ci/release --check
  # A job of its own, so that the programs which the tests install cannot change what is published.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - name: Let Docker run ARM programs
        run: sudo apt-get update -qq && sudo apt-get install -qq -y qemu-user-static
      - run: IMAGE_ARCHITECTURES="amd64 arm64" .ci/release
      - name: Compare the tag with the version and the changelog
        if: github.event_name == 'push'
        run: |
          version=${GITHUB_REF_NAME#v}
          test -f "dist/ottla-$version.tar.gz" || { echo "set the version $version in pyproject.toml"; exit 1; }
          grep -qxF "## $version" CHANGELOG.md || { echo "add the heading '## $version' to CHANGELOG.md"; exit 1; }
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: dist
          path: dist
          if-no-files-found: error
  pypi:
    if: github.event_name == 'push'
    needs: [check, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write # Proves this workflow's identity to PyPI.
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
          path: dist
      - name: Select the wheel and the source archive
        run: |
          mkdir packages
          cp dist/*.whl "dist/ottla-${GITHUB_REF_NAME#v}.tar.gz" packages
      - uses: pypa/gh-action-pypi-publish@cef221092ed1bacb1cc03d23a2d87d1d172e277b # v1.14.0
        with:
          packages-dir: packages
  github:
    needs: pypi
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write # Creates the release.
      packages: write # Pushes the image.
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
          path: dist
      - name: Push the image
        run: |
          version=${GITHUB_REF_NAME#v}
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "dist/ottla-$version-image-$architecture.tar.gz"
            docker tag "ottla:$version" "$image-$architecture"
            docker push "$image-$architecture"
            docker manifest create --amend "$image" "$image-$architecture"
          done
          docker manifest push "$image"
      - name: Create the release
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "Ottla ${GITHUB_REF_NAME#v}" --notes "Read the [changelog]($changelog) before you upgrade."
