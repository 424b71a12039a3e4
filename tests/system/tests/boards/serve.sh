# Answers one HTTP request for a file in this directory. The emulator starts it for each connection, and the test sets
# `limit`, the number of bytes after which the connection is closed.
exec 2>/dev/null
read -r _ path _
file=${path##*/} offset=0
while read -r name value && [ -n "$value" ]; do
	case $name in [Rr]ange:) offset=${value#bytes=} offset=${offset%%-*} ;; esac
done
echo "$offset" >>offsets
size=$(wc -c <"$file")
if [ "$offset" = 0 ]; then
	printf 'HTTP/1.1 200 OK\r\n'
else
	printf 'HTTP/1.1 206 Partial Content\r\nContent-Range: bytes %s-%s/%s\r\n' "$offset" $((size - 1)) "$size"
fi
printf 'Content-Length: %s\r\nConnection: close\r\n\r\n' $((size - offset))
tail -c +$((offset + 1)) "$file" | head -c "$limit"
