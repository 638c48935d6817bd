# shellcheck shell=bash disable=SC2154
# Ben sends every method to every kind and route, and gets only what judged.txt allows.
config() { bens_kubectl config view --raw -o "jsonpath={$1}"; }
server=$(config '.clusters[0].cluster.server') token=$(config '.users[0].user.token')
set +x
for version in /api/v1 $(kubectl api-versions | sed -n 's|.*/.*|/apis/&|p'); do
    kubectl get --raw "$version" | python3 -c '
import json, sys
for kind in json.load(sys.stdin)["resources"]:
    print(sys.argv[1], kind["name"], "namespaced" if kind["namespaced"] else "cluster")' "$version"
done > served
grep '^/ap' judged.txt | cut -d' ' -f1-3 >> served

# expect CODE METHOD PATH
expect() { printf 'url=%s\nrequest=%s\ninsecure\nheader="Authorization: Bearer %s"\nwrite-out="\\n@ %s %%{http_code} %s %s\\n"\nnext\n' \
    "$server$3" "$2" "$token" "$1" "$2" "$3"; }
refused() { for method in ${2:-GET} POST PUT PATCH DELETE; do expect 403 "$method" "$1"; done; }
verdict_of() { awk -v name="$1" '/^[a-z]+:/ { verdict = $1 } !/^#/ { for (i = 1; i <= NF; i++) if ($i == name) print verdict }' judged.txt; }
{
    while read -r version name scope; do
        resource=${name%%/*} part=${name#"${name%%/*}"}
        one=$resource/web$part
        [ "$resource" != namespaces ] || one=namespaces/$ann$part
        case $scope:$(verdict_of "$name" | head -1) in
            namespaced:own:)
                for path in "$resource" "$resource?watch=true" "$one"; do refused "$version/namespaces/$ann/$path"; done
                refused "$version/$resource"
                ;;
            cluster:administrator:) refused "$version/$one"; [ -n "$part" ] || refused "$version/$resource" ;;
            cluster:read:) expect 200 GET "$version/$resource"; refused "$version/$resource" POST; refused "$version/$one" POST ;;
            cluster:self:) expect 403 GET "$version/$resource" ;;
            *) echo "decide in judged.txt what a login may do with $name ($scope, $version)" >> unjudged ;;
        esac
    done < served
    grep -v '^#' judged.txt | grep -v '^/ap' | grep -o '\(^\| \)/[^ ]*' | while read -r route; do
        case $(verdict_of "$route") in
            read:) expect 200 GET "$route?namespace=$ben"; refused "$route" POST ;;
            *) refused "${route/'{}'/$ann}" ;;
        esac
    done
} | sed '$d' > requests
set -x
[ ! -e unjudged ] || { cat unjudged; false; }
curl --silent --max-time 10 --config requests > answers
[ "$(grep -c '^@ ' answers)" = "$(grep -c '^url' requests)" ]
[ "$(grep -c '^@ 403 403' answers)" -gt 1000 ]
awk '$1 == "@" && $2 != $3 { print; failed = 1 } END { exit failed }' answers
[ "$(grep -c ann-marker answers)" = 0 ]
