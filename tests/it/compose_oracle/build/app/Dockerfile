FROM box
COPY . /context
