#!/usr/bin/env bash
# release.sh VERSION: builds the archives, packages and checksums of a release. It needs GNU tar,
# npm, tsc and Python.
#
#   PLATFORMS  which to build: linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
#   DIST       where to put them: dist
. "$(dirname "$0")/lib.sh"

version=${1:?usage: release.sh VERSION}
: "${PLATFORMS:=linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}" "${DIST:=dist}"

# package_version prints the version in a form that dpkg and rpm sort correctly:
# v1.2.0-rc1 is 1.2.0~rc1, v1.2.0-3-gabc is 1.2.0+3.gabc, and a commit without a tag is 0.0.0+….
package_version() {
  if [[ $version =~ ^v?[0-9]+\.[0-9]+\.[0-9]+ ]]; then
    sed -E 's/^v//; s/-([0-9]+)-g/+\1.g/; s/-dirty$/+dirty/; s/-/~/; s/-/./g' <<<"$version"
  else
    echo "0.0.0+$(git rev-list --count HEAD).${version//[^0-9A-Za-z]/.}"
  fi
}

# build OS ARCH FILE
build() {
  CGO_ENABLED=0 GOOS=$1 GOARCH=$2 go build -trimpath -tags grpcnotrace -ldflags "-s -w -X main.release=$version" -o "$3" ./cmd/quorate
}

umask 022
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) # the same commit gives the same files
PACKAGE_VERSION=$(package_version)
export SOURCE_DATE_EPOCH PACKAGE_VERSION
nfpm=$(go -C tools/release tool -n nfpm)
recipe=$PWD/deploy/package/nfpm.yaml
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/{out,common/completions,package}

say "manual pages and completions"
build "$(go env GOHOSTOS)" "$(go env GOHOSTARCH)" "$work/quorate"
"$work/quorate" man "$work/common/man"
gzip -9n "$work"/common/man/*.1
for shell in bash zsh fish; do
  "$work/quorate" completion "$shell" >"$work/common/completions/quorate.$shell"
done
cp LICENSE README.md CHANGELOG.md "$work/common"

cp -R "$work"/common/* deploy/package/{*.env,*.sh} "$work/package"
for unit in deploy/systemd/*; do
  sed 's|/usr/local/bin/|/usr/bin/|' "$unit" >"$work/package/${unit##*/}"
done

for platform in $PLATFORMS; do
  say "$platform"
  os=${platform%/*} arch=${platform#*/}
  name=quorate_${version#v}_${os}_$arch
  cp -R "$work/common" "$work/$name"
  build "$os" "$arch" "$work/$name/quorate"
  if [ "$os" = linux ]; then
    cp -R deploy/systemd "$work/$name"
    cp "$work/$name/quorate" "$work/package"
    for format in deb rpm; do
      (cd "$work/package" && PACKAGE_ARCH=$arch "$nfpm" package -f "$recipe" -p "$format" -t "$work/out/$name.$format" >/dev/null)
    done
  fi
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$name" |
    gzip -n >"$work/out/$name.tar.gz"
done

say "the JavaScript client"
mkdir "$work/js"
cp -R LICENSE clients/js/{package.json,tsconfig.json,src} "$work/js"
cp docs/javascript-client.md "$work/js/README.md"
# Both npm and pip read 1.2.0-rc1+3.gabc, which has at most one plus sign.
client_version=$(sed 's/~/-/; s/+/./2g' <<<"$PACKAGE_VERSION")
sed -i -E "s/^(  \"version\": )\".*\"/\1\"$client_version\"/" "$work/js/package.json"
(cd "$work/js" && npm pack --offline --no-update-notifier --loglevel=warn >&2)
mv "$work"/js/*.tgz "$work/out/quorate_${version#v}_js.tgz"

say "the Python client"
cp -R clients/python "$work/python"
cp LICENSE "$work/python"
# A wheel's version has no hyphen. A label that pip does not know as a pre-release becomes a local version.
wheel_version=$(sed -E 's/-((a|alpha|b|beta|rc|dev)\.?[0-9]*(\+|$))/\1/; s/-/+/; s/\+/./2g' <<<"$client_version")
sed -i "s/^__version__ = .*/__version__ = \"$wheel_version\"/" "$work/python/quorate.py"
(cd "$work/python" && python3 -B -c 'import build_backend; build_backend.build_wheel("../out")')

(cd "$work/out" && sha256sum quorate[_-]* >SHA256SUMS)
mkdir -p "$DIST"
rm -f "$DIST"/quorate_*.{tar.gz,tgz,deb,rpm} "$DIST"/quorate-*.whl
mv "$work"/out/* "$DIST"
say "$DIST"
ls "$DIST"
