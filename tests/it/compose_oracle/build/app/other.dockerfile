FROM box AS wanted
ARG GIVEN OF_SHELL UNSET=default
COPY --from=directory file /from/directory
COPY --from=picture /seeded/file /from/image
COPY --from=sibling /context/kept /from/service
RUN --mount=type=secret,id=of_file --mount=type=secret,id=renamed \
    echo "$GIVEN $OF_SHELL $UNSET" >/arguments; \
    grep extra.test /etc/hosts | xargs >/hosts; \
    df -k /dev/shm | awk 'NR > 1 {print $2}' >/shm; \
    echo "$(ulimit -Sn) $(ulimit -Hn)" >/limits; \
    cat /run/secrets/of_file /run/secrets/renamed >/secrets; \
    stat -c '%u:%g %a' /run/secrets/renamed >/secret-mode

FROM wanted
RUN touch /last-stage
