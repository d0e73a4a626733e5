# Services with the labels that stacks commonly have for Traefik.
version: "3.8"
x-nginx: &nginx
  image: shop/nginx:latest
  configs: [{source: nginx, target: /etc/nginx/nginx.conf}]
configs:
  nginx: {file: nginx.conf}
services:
  site:
    <<: *nginx
    hostname: site
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.services.site.loadbalancer.server.port=80
        - 'traefik.http.routers.site.rule=Host(`site.test`) || Host(`www.site.test`)'
        - 'traefik.http.routers.site.entrypoints=websecure'
        - 'traefik.http.routers.site.tls=true'
        - 'traefik.http.routers.site-http.rule=Host(`site.test`)'
        - 'traefik.http.routers.site-http.entrypoints=web'
        - 'traefik.http.routers.site-http.middlewares=to-https'
        - 'traefik.http.middlewares.to-https.redirectscheme.scheme=https'
        - 'traefik.http.middlewares.to-https.redirectscheme.permanent=true'
        - 'traefik.http.routers.plain.rule=Host(`plain.test`)'
        - 'traefik.http.routers.plain.entrypoints=web'
        - 'traefik.http.routers.users.rule=HostRegexp(`^[a-z]+\.users\.test$$`)'
        - 'traefik.http.routers.users.entrypoints=web'
        - 'traefik.http.routers.low.rule=Host(`plain.test`) && PathPrefix(`/api/low`)'
        - 'traefik.http.routers.low.entrypoints=web'
        - 'traefik.http.routers.low.priority=1'
        - 'traefik.http.routers.old.rule=Host(`old.test`)'
        - 'traefik.http.routers.old.entrypoints=web'
        - 'traefik.http.routers.old.middlewares=to-new'
        - 'traefik.http.middlewares.to-new.redirectregex.regex=^http://old.test/(.*)'
        - 'traefik.http.middlewares.to-new.redirectregex.replacement=https://site.test/new/$${1}'
  api:
    <<: *nginx
    hostname: api
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.services.api.loadbalancer.server.port=80
        - 'traefik.http.routers.api.rule=Host(`plain.test`) && PathPrefix(`/api`) && !Path(`/api/skip`)'
        - 'traefik.http.routers.api.entrypoints=web'
        - 'traefik.http.routers.api.middlewares=strip'
        - 'traefik.http.routers.api.service=api'
        - 'traefik.http.middlewares.strip.stripprefix.prefixes=/api'
        - 'traefik.http.routers.post.rule=Host(`plain.test`) && Method(`POST`) && Header(`X-Token`, `yes`)'
        - 'traefik.http.routers.post.entrypoints=web'
        - 'traefik.http.routers.post.service=second'
        - 'traefik.http.services.second.loadbalancer.server.port=81'
        - 'traefik.http.services.second.loadbalancer.sticky.cookie.name=slot'
        - 'traefik.http.routers.near.rule=Host(`plain.test`) && Path(`/near`) && ClientIP(`10.77.0.0/24`)'
        - 'traefik.http.routers.near.entrypoints=web'
        - 'traefik.http.routers.near.service=api'
        - 'traefik.http.routers.moved.rule=Host(`moved.test`)'
        - 'traefik.http.routers.moved.entrypoints=web'
        - 'traefik.http.routers.moved.middlewares=v2,prefix@swarm'
        - 'traefik.http.routers.moved.service=api'
        - 'traefik.http.middlewares.v2.replacepathregex.regex=^/v1/(.*)'
        - 'traefik.http.middlewares.v2.replacepathregex.replacement=/v2/$$1'
        - 'traefik.http.middlewares.prefix.addprefix.prefix=/app'
  admin:
    <<: *nginx
    hostname: admin
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.services.admin.loadbalancer.server.port=80
        - 'traefik.http.routers.admin.rule=Host(`admin.test`)'
        - 'traefik.http.routers.admin.entrypoints=web'
        - 'traefik.http.routers.admin.middlewares=login'
        - 'traefik.http.middlewares.login.basicauth.users=me:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='
        - 'traefik.http.middlewares.login.basicauth.headerfield=X-User'
        - 'traefik.http.middlewares.login.basicauth.removeheader=true'
        - 'traefik.http.routers.lan.rule=Host(`lan.test`)'
        - 'traefik.http.routers.lan.entrypoints=web'
        - 'traefik.http.routers.lan.middlewares=lan'
        - 'traefik.http.middlewares.lan.ipallowlist.sourcerange=10.77.0.0/24, 127.0.0.1'
        - 'traefik.http.routers.far.rule=Host(`far.test`)'
        - 'traefik.http.routers.far.entrypoints=web'
        - 'traefik.http.routers.far.middlewares=far'
        - 'traefik.http.middlewares.far.ipallowlist.sourcerange=192.0.2.0/24'
        - 'traefik.http.routers.sso.rule=Host(`sso.test`)'
        - 'traefik.http.routers.sso.entrypoints=web'
        - 'traefik.http.routers.sso.middlewares=sso'
        - 'traefik.http.routers.safe.rule=Host(`safe.test`)'
        - 'traefik.http.routers.safe.entrypoints=web,websecure'
        - 'traefik.http.routers.safe.middlewares=both'
        - 'traefik.http.middlewares.both.chain.middlewares=safe,zip'
        - 'traefik.http.middlewares.zip.compress=true'
        - 'traefik.http.middlewares.safe.headers.framedeny=true'
        - 'traefik.http.middlewares.safe.headers.stsseconds=100'
        - 'traefik.http.middlewares.safe.headers.customrequestheaders.X-User=fixed'
        - 'traefik.http.middlewares.safe.headers.customrequestheaders.X-Token='
        - 'traefik.http.middlewares.safe.headers.customresponseheaders.X-Own=1'
        - 'traefik.http.middlewares.safe.headers.accesscontrolalloworiginlist=https://site.test'
        - 'traefik.http.middlewares.safe.headers.accesscontrolallowmethods=GET,PUT'
        - 'traefik.http.routers.missing.rule=Host(`plain.test`) && PathPrefix(`/missing`)'
        - 'traefik.http.routers.missing.entrypoints=web'
        - 'traefik.http.routers.missing.middlewares=nowhere@file'
        - 'traefik.http.routers.limited.rule=Host(`limited.test`)'
        - 'traefik.http.routers.limited.entrypoints=web'
        - 'traefik.http.routers.limited.middlewares=limit'
        - 'traefik.http.middlewares.limit.ratelimit.average=1000'
  auth:
    <<: *nginx
    hostname: auth
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.services.auth.loadbalancer.server.port=80
        - 'traefik.http.routers.auth.rule=Host(`login.test`)'
        - 'traefik.http.routers.auth.entrypoints=web'
        - 'traefik.http.middlewares.sso.forwardauth.address=http://auth/verify'
        - 'traefik.http.middlewares.sso.forwardauth.authresponseheaders=X-User'
