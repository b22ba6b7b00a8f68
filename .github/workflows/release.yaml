# A tag such as v0.8.0 makes a release. This workflow passes actionlint, but has not run on GitHub yet.
name: Release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  release:
    needs: ci
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false} # The checkout is copied into the image's build.
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true, cache: false}
      - uses: azure/setup-helm@v4
      - name: Name the image, which must be in lower case
        run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - name: Build the binary, the packages, the chart and their checksums
        run: deploy/release "$GITHUB_REF_NAME" "$IMAGE" dist
      - name: Build the image
        run: >-
          docker build -f deploy/docker/Dockerfile -t "$IMAGE:${GITHUB_REF_NAME#v}"
          --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
      # The release comes last, so that it never names an image that is missing. A failed job can be run again.
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker push "$IMAGE:$version"
          helm push "dist/skerry-$version.tgz" "oci://${IMAGE%/*}/charts"
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Skerry $version" --notes "\
          Before you upgrade, read the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md).

          - Image: \`$IMAGE:$version\`
          - Chart: \`oci://${IMAGE%/*}/charts/skerry --version $version\`"
