#!/bin/bash
# Listens through curl, line by line.
last=
while :; do
    id='' event='' data=''
    while IFS= read -r line; do
        case $line in
        "HTTP/1.1 200"*) echo open ;;
        "id: "*) id=${line#id: } ;;
        "event: "*) event=${line#event: } ;;
        "data: "*) data=${line#data: } ;;
        "")
            case $event in
            tip) echo "$data" | sed -E 's/.*"height":([0-9]+).*"connected":([0-9]+).*/tip \1 \2/' ;;
            reset) echo reset ;;
            esac
            last=${id:-$last} id='' event='' data=''
            ;;
        esac
    done < <(curl --silent --no-buffer --include ${last:+--header "Last-Event-ID: $last"} "$1")
done
