# Publishes what `cargo xtask packages` builds. CONTRIBUTING.md describes the steps of a release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    uses: ./.github/workflows/ci.yaml

  long:
    uses: ./.github/workflows/long.yaml

  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - name: Take the release notes from the changelog
        # Fails if the tag's version has no section, or one that is still marked as unreleased.
        run: |
          awk -v title="## ${GITHUB_REF_NAME#v}" '/^## / { wanted = ($0 == title); next } wanted' CHANGELOG.md \
            | sed "s#](docs/#]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/#g" > notes.md
          test -s notes.md
      - run: rustup default 1.95
      - run: cargo xtask packages
      - name: Check that the packages have the tag's version
        run: test -f "target/packages/ringfort-${GITHUB_REF_NAME#v}-linux-amd64.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
      - uses: actions/upload-artifact@v4
        with:
          name: notes
          path: notes.md

  release:
    needs: [test, long, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
      - name: Publish the packages
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          (cd packages && sha256sum --check SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" packages/* --verify-tag \
            --title "Ringfort ${GITHUB_REF_NAME#v}" --notes-file notes/notes.md

  registry:
    needs: release
    # For example registry.example.com/ringfort.
    if: vars.REGISTRY != ''
    runs-on: ubuntu-24.04
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - name: Log in
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          docker login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$REGISTRY_USER" --password-stdin <<< "$REGISTRY_PASSWORD"
      - name: Push the images, each under one tag for both processors
        run: |
          version="${GITHUB_REF_NAME#v}"
          for image in ringfort ringfort-operator ringfort-trace; do
            target="$REGISTRY/$image:$version"
            for architecture in amd64 arm64; do
              docker load --input "$image-$version-image-$architecture.tar"
              docker tag "$image:$version" "$target-$architecture"
              docker push "$target-$architecture"
            done
            docker buildx imagetools create --tag "$target" "$target-amd64" "$target-arm64"
          done
      - name: Push the chart
        # Under charts/, since the chart and the operator's image have the same name and tag.
        run: helm push "ringfort-operator-${GITHUB_REF_NAME#v}.tgz" "oci://$REGISTRY/charts"
