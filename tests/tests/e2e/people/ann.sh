# shellcheck shell=bash disable=SC2016,SC2154
# Ann's work. All of its content, and the name of its run, has the word ann-marker.
ann sh -c 'umask 077; echo ann-marker > in; echo ann-marker > proxy'
ok ann gaggle map --image busybox -o out --name ann-marker --env TOKEN=ann-marker in -- cat '{input}'
is ann-marker /var/lib/"$ann"/out/in
ok ann gaggle map --image busybox -o later --detach --secret proxy:/tmp/proxy in -- sh -c 'cat {input}; sleep 600'
ann gaggle volume create data
ann gaggle volume put in data:
pod web 'mkdir /w; echo ann-marker > /w/index.html; echo ann-marker; httpd -p 81 -h /w; httpd -f -p 80 -h /w' 'nodeName: d2,' |
    ann gaggle apply -f -
ann gaggle wait pod/web --for=condition=Ready
# She runs one of her images, and never names the other.
build thesis:1 ann-marker; build analysis:1 ann-marker; docker tag analysis:1 ann-marker:1
ok ann gaggle map --image analysis:1 -o cuts in -- cat /notes '{input}'
pod named true | sed s/busybox/ann-marker:1/ | ann gaggle apply -f -
