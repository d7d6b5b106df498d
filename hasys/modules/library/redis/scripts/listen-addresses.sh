# Prints the addresses to which the directive "bind" or "protected-mode" restricts clients, and the configuration file.
command=$(systemctl show -p ExecStart "$1")
file=$(echo "$command" | grep -o '/[^ ]*\.conf' | head -n 1)
[ -r "$file" ] || exit 0
# Options of the unit override the file, so nothing is known then.
case $command in *--bind*|*--protected-mode*|*--requirepass*) exit 0 ;; esac
settings=$(awk '$1 == "include" { system("cat " $2); next } { print }' "$file" 2>/dev/null | tr -d "\"'")
last() { echo "$settings" | awk -v name="$1" 'tolower($1) == name { $1 = ""; value = substr($0, 2) } END { print value }'; }
if [ "$2" = bind ]; then
  last bind | tr ' ' '\n' | sed 's/^-//; s/^::\*$/::/'
elif [ "$(last protected-mode)" = yes ] && [ -z "$(last requirepass)$(last aclfile)$(last user)" ]; then
  # Before Redis 7, a bind directive turns the protected mode off.
  case $(PATH=$PATH:/usr/sbin; redis-server --version 2>/dev/null) in *" v="[3-6].*) [ -z "$(last bind)" ] || exit 0 ;; esac
  echo localhost
fi
echo "$file"
