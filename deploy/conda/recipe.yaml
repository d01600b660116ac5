# deploy/dist.sh gives this recipe the files of the Debian package, so nothing is compiled here.
package:
  name: waybill
  version: ${{ env.get("VERSION") }}

source:
  path: ${{ env.get("FILES") }}
  use_gitignore: false

build:
  script:
    - cp -r bin share "$PREFIX"
    - mv "$PREFIX/share/zsh/vendor-completions" "$PREFIX/share/zsh/site-functions"
  # The program stays the same file as in the other downloads. It links only to the system's glibc and libgcc.
  dynamic_linking:
    binary_relocation: false

requirements:
  run:
    - __glibc >=${{ env.get("GLIBC") }}
    - postgresql >=15,<19

about:
  summary: Delivers export files to business partners, and keeps a truthful record of each
  license: MIT OR Apache-2.0
  license_file: share/doc/waybill/copyright
