# Scripts of init containers.

### ordinal-from-hostname
ordinal=${HOSTNAME##*-}
echo "[mysqld]" > server-id.cnf
echo "server-id=$((100 + ordinal))" >> server-id.cnf
cat server-id.cnf
